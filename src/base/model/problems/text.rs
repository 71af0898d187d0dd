//! Separates evidence, remedy and commands in a message. The Raft log and the status of earlier releases hold a
//! reason and its remedy as one text.

/// The words with which a remedy begins.
const REMEDY_STARTS: &[&str] = &[
    "add", "allow", "check", "close", "compare", "free", "grant", "if", "issue", "keep", "lower", "make",
    "monitor", "raise", "renew", "repair", "replace", "restart", "run", "save", "see", "set", "start",
    "stop", "take", "to", "upgrade", "use", "wait",
];
const CLAUSE_SEPARATORS: &[&str] = &["; ", ": ", ", or "];
const PLACEHOLDERS: &[&str] = &["HOST:PORT", "NAME", "GROUP", "ID", "FILE"];

/// Adds the capital letter and the period. A leading host name keeps its spelling.
pub(super) fn sentence(clause: &str) -> String {
    let mut text = format!("{}.", clause.trim_end_matches('.'));
    let is_word = clause.split(' ').next().is_some_and(|word| word.bytes().all(|b| b.is_ascii_alphabetic()));
    if let Some(first) = text.get_mut(..1).filter(|_| is_word) {
        first.make_ascii_uppercase();
    }
    text
}

fn starts_remedy(clause: &str) -> bool {
    clause
        .split_once(' ')
        .is_some_and(|(word, _)| REMEDY_STARTS.iter().any(|start| start.eq_ignore_ascii_case(word)))
}

/// Returns the evidence and the remedy. In each sentence, the remedy runs from the first instruction to the end.
pub(super) fn split_remedy(message: &str) -> (String, String) {
    let (mut evidence, mut remedy) = (Vec::new(), Vec::new());
    for text in message.split(". ").filter(|text| !text.is_empty()) {
        let separators = CLAUSE_SEPARATORS.iter().flat_map(|separator| text.match_indices(separator));
        let splits = separators.map(|(at, separator)| (&text[..at], &text[at + separator.len()..]));
        match splits.filter(|(_, rest)| starts_remedy(rest)).min_by_key(|(facts, _)| facts.len()) {
            _ if !evidence.is_empty() && starts_remedy(text) => remedy.push(sentence(text)),
            Some((facts, instruction)) => {
                evidence.push(sentence(facts));
                remedy.push(sentence(instruction));
            }
            None => evidence.push(sentence(text)),
        }
    }
    (evidence.join(" "), remedy.join(" "))
}

/// The complete command lines between backticks. `recover` counts although only its host knows the file.
pub(super) fn commands(remedy: &str) -> Vec<String> {
    let is_complete = |line: &&str| {
        let words = || line.split(' ');
        line.starts_with("vedette ")
            && words().count() > 2
            && (line.starts_with("vedette recover ") || !words().any(|word| PLACEHOLDERS.contains(&word)))
    };
    remedy.split('`').skip(1).step_by(2).filter(is_complete).map(str::to_owned).collect()
}
