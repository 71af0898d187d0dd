//! Tests the memory budget of webhook templates: it bounds every kind of growth and does not change the
//! output.

use crate::support::peak;
use vedette::base::config::webhook::WebhookConfig;
use vedette::base::model::event::{Event, EventKind};
use vedette::base::stdx::time::Wall;
use vedette::monitoring::alerts::{Files, Target, request};

fn render(template: &str) -> Result<String, String> {
    let mut config = WebhookConfig::new("ops", "http://127.0.0.1/");
    (config.format, config.template) = ("template".into(), Some(template.into()));
    let target = Target::new(&config, &Files::default()).map_err(|error| error.to_string())?;
    let event = Event {
        id: 7,
        at_ms: 1,
        kind: EventKind::ODown,
        group: "cache".into(),
        epoch: 4,
        instance: None,
        payload: String::new(),
        details: Vec::new(),
    };
    Ok(String::from_utf8(request(&event, &target, "c", Wall(1))?.body).unwrap())
}

#[test]
fn every_kind_of_growth_hits_a_limit() {
    let repeat = |step: &str| {
        format!(
            "{{% set n = namespace(v='xx', l=[1]) %}}{{% for i in range(100) %}}{step}{{% endfor %}}{{{{ n }}}}"
        )
    };
    for template in [
        repeat("{% set n.v = n.v ~ n.v %}"),
        repeat("{% set n.v = n.v + n.v %}"),
        repeat("{% set n.l = [n.l, n.l] %}"),
        repeat("{% set n.l = [n.l] %}"),
        repeat("{% set n.l = n %}"),
        repeat("{% set n.v = n.v|replace('x', n.v) %}"),
        repeat("{% set n.v = n.v|tojson %}"),
        repeat("{% set n.v %}{{ n.v }}{{ n.v }}{% endset %}"),
        format!("{{% set a = 'xx' %}}{}", "{% set a = a ~ a %}".repeat(60)),
        format!("{{{{ {}'' }}}}", "'x' * 100000000 ~ ".repeat(100)),
        format!(
            "{{% set a %}}{{% for i in range(9999) %}}{}{{% endfor %}}{{% endset %}}",
            "x".repeat(60_000)
        ),
        format!("{{{{ {}1 }}}}", "-".repeat(60_000)),
        format!("{{{{ 1{} }}}}", "+1".repeat(1000)),
        format!("{{% if 0 %}}{}{{% endif %}}", "{%elif 0%}".repeat(6000)),
        "{{ ([1] * 100000000)|list }}".into(),
        "{{ 'a\nb'|indent(100000000000) }}".into(),
        "{{ 'a\nb'|indent(width=100000000000) }}".into(),
        "{{ [1]|tojson(indent=100000000000) }}".into(),
        "{{ [1]|batch(100000000000, 0) }}".into(),
        "{{ [1]|slice(100000000000) }}".into(),
        "{{ '%100000000000s'|format(1) }}".into(),
        "{{ '%(a)100000000000s'|format(a=1) }}".into(),
        "{{ range(30000)|join('x' * 500000) }}".into(),
        "{{ (['x'] * 30000)|map('replace', 'x', 'y' * 500000)|list }}".into(),
        "{% for i in range(9) %}{{ 'x' * 100000 }}{% endfor %}".into(),
        // Passes the trial render at startup, which uses a different group name.
        "{% if group == 'cache' %}{{ 'x' * 100000000 }}{% endif %}".into(),
    ] {
        let (result, held) = peak::of(|| render(&template));
        let shown = &template[..template.len().min(120)];
        assert!(result.as_ref().is_err_and(|error| error.contains("limit")), "{shown}: {result:?}");
        assert!(held < 100 << 20, "{shown} held {held} bytes");
    }
}

#[test]
fn output_matches_plain_minijinja() {
    let mut plain = minijinja::Environment::new();
    plain.set_undefined_behavior(minijinja::UndefinedBehavior::Strict);
    let corpus = include_str!("../../quick/fuzz/corpus/templates/every_construct");
    let long_chain = format!("{{{{ group{} }}}}", " ~ 'x'".repeat(200));
    let long_loop = "{% for i in range(5000) %}{{ i }},{% endfor %}";
    for template in corpus.lines().chain([corpus, &long_chain, long_loop]) {
        let expected = plain.render_str(template, minijinja::context! { group => "cache", epoch => 4 });
        assert_eq!(render(template), Ok(expected.unwrap()), "{template}");
    }
}

#[test]
fn errors_report_the_template_line() {
    for (template, line) in [
        ("a\n{# one\ntwo #}\n{{ 1 +\n missing.key }}", "line 5: "),
        ("{% if true %}\n{% if false %}\n{% elif missing %}{% endif %}{% endif %}", "line 3: "),
        ("\n{{ 'a' * 'b' }}", "line 2: invalid operation"),
        ("\n\n{{ group|no_such_filter }}", "line 3: unknown filter"),
    ] {
        let error = render(template).unwrap_err();
        assert!(error.contains(line), "{template}: {error}");
    }
}
