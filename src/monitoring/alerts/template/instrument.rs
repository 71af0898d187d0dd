//! Rewrites a template so that every value passes the memory budget.
//!
//! minijinja has no hook between instructions, so the syntax tree is written out again as source, with the
//! [`CHECK`] filter after each expression. Literals move into a table: they need no escaping there, and the
//! compiler cannot evaluate `'x' * 100000000` ahead of the budget. Line numbers are preserved for error messages.

use super::budget::{CHECK, MULTIPLY};
use super::explain;
use minijinja::Value;
use minijinja::machinery::ast::{
    BinOp, BinOpKind, Call, CallArg, CompareOpKind, Expr, IfCond, Stmt, UnaryOpKind,
};
use minijinja::machinery::{Span, Token, parse, tokenize};
use minijinja::syntax::SyntaxConfig;

/// The global that holds [`Instrumented::literals`].
pub(super) const LITERALS: &str = "__literals";

/// The parser recurses without a limit of its own for chains of operators and of `elif`.
const TAG_TOKENS_MAX: usize = 4096;
const ELIFS_MAX: usize = 256;
const EXPRESSION_DEPTH_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Instrumented {
    pub(super) source: String,
    pub(super) literals: Vec<Value>,
}

pub(super) fn instrument(name: &str, text: &str) -> Result<Instrumented, String> {
    check_tokens(text)?;
    let tree = parse(text, name, SyntaxConfig::default()).map_err(|error| explain(&error))?;
    let mut writer = Writer { out: Instrumented::default(), line: 1, depth: 0, too_deep_at: None };
    writer.statement(&tree);
    match writer.too_deep_at {
        Some(line) => Err(format!(
            "line {line}: an expression is nested deeper than the limit of {EXPRESSION_DEPTH_MAX} levels; split it with `set`"
        )),
        None => Ok(writer.out),
    }
}

/// A token that cannot be read is left for the parser to report.
fn check_tokens(text: &str) -> Result<(), String> {
    let (mut in_tag, mut elifs) = (0, 0);
    for (token, span) in tokenize(text, false, SyntaxConfig::default()).map_while(Result::ok) {
        in_tag = if matches!(token, Token::VariableStart | Token::BlockStart) { 0 } else { in_tag + 1 };
        elifs += usize::from(matches!(token, Token::Ident("elif")));
        let line = span.start_line;
        if in_tag > TAG_TOKENS_MAX {
            return Err(format!(
                "line {line}: a tag has more than the limit of {TAG_TOKENS_MAX} tokens; split it with `set`"
            ));
        }
        if elifs > ELIFS_MAX {
            return Err(format!(
                "line {line}: more than the limit of {ELIFS_MAX} `elif`; look the value up in a map"
            ));
        }
    }
    Ok(())
}

struct Writer {
    out: Instrumented,
    line: u16,
    depth: usize,
    too_deep_at: Option<u16>,
}

impl Writer {
    fn push(&mut self, text: &str) -> &mut Self {
        self.out.source.push_str(text);
        self
    }

    /// Only valid inside a tag or a comment, where a line break has no effect.
    fn move_to(&mut self, span: Span) -> &mut Self {
        while self.line < span.start_line {
            self.line += 1;
            self.push("\n");
        }
        self
    }

    fn open_tag(&mut self, span: Span, start: &str) -> &mut Self {
        if self.line < span.start_line {
            self.push("{# ").move_to(span).push(" #}");
        }
        self.push(start)
    }

    fn checked(&mut self) -> &mut Self {
        self.push("|").push(CHECK)
    }

    fn literal(&mut self, value: Value) -> &mut Self {
        let index = self.out.literals.len();
        self.out.literals.push(value);
        self.push(&format!("{LITERALS}[{index}]"))
    }

    fn statements(&mut self, statements: &[Stmt<'_>]) -> &mut Self {
        for statement in statements {
            self.statement(statement);
        }
        self
    }

    fn statement(&mut self, statement: &Stmt<'_>) -> &mut Self {
        match statement {
            Stmt::Template(template) => self.statements(&template.children),
            Stmt::EmitExpr(emit) => self.open_tag(emit.span(), "{{ ").expression(&emit.expr).push(" }}"),
            // Charged too, because a loop inside a `set` block collects text in memory.
            Stmt::EmitRaw(emit) => {
                let text = Value::from_safe_string(emit.raw.to_owned());
                self.open_tag(emit.span(), "{{ ").literal(text).checked().push(" }}")
            }
            Stmt::ForLoop(each) => {
                self.open_tag(each.span(), "{% for ")
                    .target(&each.target)
                    .push(" in ")
                    .expression(&each.iter);
                if let Some(condition) = &each.filter_expr {
                    self.push(" if ").expression(condition);
                }
                self.push(if each.recursive { " recursive %}" } else { " %}" }).statements(&each.body);
                if !each.else_body.is_empty() {
                    self.push("{% else %}").statements(&each.else_body);
                }
                self.push("{% endfor %}")
            }
            Stmt::IfCond(first) => self.open_tag(first.span(), "{% if ").branches(first),
            Stmt::WithBlock(with) => self
                .open_tag(with.span(), "{% with ")
                .separated(&with.assignments, |writer, (target, value)| {
                    writer.target(target).push(" = ").expression(value);
                })
                .push(" %}")
                .statements(&with.body)
                .push("{% endwith %}"),
            Stmt::Set(set) => self
                .open_tag(set.span(), "{% set ")
                .target(&set.target)
                .push(" = ")
                .expression(&set.expr)
                .push(" %}"),
            Stmt::SetBlock(set) => {
                self.open_tag(set.span(), "{% set ").target(&set.target).push(" | ");
                match &set.filter {
                    Some(filter) => self.expression(filter),
                    None => self.push(CHECK),
                };
                self.push(" %}").statements(&set.body).push("{% endset %}")
            }
            Stmt::AutoEscape(block) => self
                .open_tag(block.span(), "{% autoescape ")
                .expression(&block.enabled)
                .push(" %}")
                .statements(&block.body)
                .push("{% endautoescape %}"),
            Stmt::FilterBlock(block) => self
                .open_tag(block.span(), "{% filter ")
                .expression(&block.filter)
                .push(" %}")
                .statements(&block.body)
                .push("{% endfilter %}"),
            Stmt::Do(run) => self.open_tag(run.span(), "{% do ").call(&run.call).push(" %}"),
        }
    }

    /// Everything after `{% if `. An `elif` is parsed as an `if` inside `else`, and is written flat again.
    fn branches(&mut self, mut branch: &IfCond<'_>) -> &mut Self {
        loop {
            self.expression(&branch.expr).push(" %}").statements(&branch.true_body);
            match branch.false_body.as_slice() {
                [] => return self.push("{% endif %}"),
                [Stmt::IfCond(next)] => {
                    self.push("{% elif ");
                    branch = next;
                }
                otherwise => return self.push("{% else %}").statements(otherwise).push("{% endif %}"),
            }
        }
    }

    /// The left side of an assignment: a name, an attribute of a namespace, or a tuple of these.
    fn target(&mut self, target: &Expr<'_>) -> &mut Self {
        match target {
            Expr::Var(variable) => self.push(variable.id),
            Expr::GetAttr(attribute) => self.target(&attribute.expr).push(".").push(attribute.name),
            Expr::List(list) => {
                self.push("(");
                for item in &list.items {
                    self.target(item).push(",");
                }
                self.push(")")
            }
            other => self.expression(other),
        }
    }

    fn separated<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        write: impl Fn(&mut Self, T),
    ) -> &mut Self {
        for (index, item) in items.into_iter().enumerate() {
            self.push(if index == 0 { "" } else { ", " });
            write(self, item);
        }
        self
    }

    /// What is written ends with a filter, so it binds tighter than any binary operator.
    fn expression(&mut self, expression: &Expr<'_>) -> &mut Self {
        self.nested(|writer| {
            writer.unchecked(expression).checked();
        })
    }

    fn nested(&mut self, write: impl FnOnce(&mut Self)) -> &mut Self {
        if self.depth >= EXPRESSION_DEPTH_MAX {
            self.too_deep_at.get_or_insert(self.line);
            return self;
        }
        self.depth += 1;
        write(self);
        self.depth -= 1;
        self
    }

    fn parenthesized(&mut self, expression: &Expr<'_>) -> &mut Self {
        self.push("(").expression(expression).push(")")
    }

    fn optional(&mut self, expression: Option<&Expr<'_>>) -> &mut Self {
        match expression {
            Some(expression) => self.expression(expression),
            None => self,
        }
    }

    fn unchecked(&mut self, expression: &Expr<'_>) -> &mut Self {
        match expression {
            Expr::Var(variable) => self.move_to(variable.span()).push(variable.id),
            Expr::Const(constant) => self.move_to(constant.span()).literal(constant.value.clone()),
            Expr::Slice(slice) => self
                .parenthesized(&slice.expr)
                .push("[")
                .optional(slice.start.as_ref())
                .push(":")
                .optional(slice.stop.as_ref())
                .push(":")
                .optional(slice.step.as_ref())
                .push("]"),
            Expr::UnaryOp(unary) => {
                let operator = match unary.op {
                    UnaryOpKind::Not => "(not ",
                    UnaryOpKind::Neg => "(-",
                };
                self.push(operator).parenthesized(&unary.expr).push(")")
            }
            Expr::BinOp(binary) if matches!(binary.op, BinOpKind::Mul) => {
                self.expression(&binary.left).push("|").push(MULTIPLY).parenthesized(&binary.right)
            }
            Expr::BinOp(binary) => self.push("(").chain(binary).push(")"),
            Expr::Compare(compare) => {
                self.push("(").expression(&compare.expr);
                for step in &compare.ops {
                    self.push(comparison(&step.op)).expression(&step.expr);
                }
                self.push(")")
            }
            Expr::IfExpr(choice) => {
                self.push("(").expression(&choice.true_expr).push(" if ").expression(&choice.test_expr);
                if let Some(otherwise) = &choice.false_expr {
                    self.push(" else ").expression(otherwise);
                }
                self.push(")")
            }
            Expr::Filter(filter) => {
                match &filter.expr {
                    Some(input) => self.expression(input),
                    // The first filter of a block, whose input is the block's text.
                    None => self.push(CHECK),
                };
                self.move_to(filter.span()).push("|").push(filter.name).arguments(&filter.args)
            }
            Expr::Test(test) => {
                self.expression(&test.expr).push(" is ").push(test.name).arguments(&test.args)
            }
            Expr::GetAttr(attribute) => self.parenthesized(&attribute.expr).push(".").push(attribute.name),
            Expr::GetItem(item) => {
                self.parenthesized(&item.expr).push("[").expression(&item.subscript_expr).push("]")
            }
            Expr::Call(call) => self.call(call),
            Expr::List(list) => self.push("[").items(&list.items).push("]"),
            Expr::Tuple(tuple) => self.push("(").items(&tuple.items).push(")"),
            Expr::Map(map) => self
                .push("{")
                .separated(map.keys.iter().zip(&map.values), |writer, (key, value)| {
                    writer.expression(key).push(": ").expression(value);
                })
                .push(" }"),
        }
    }

    /// Writes `a ~ b ~ c` without inner parentheses, which would count towards the parser's recursion limit.
    fn chain(&mut self, binary: &BinOp<'_>) -> &mut Self {
        let symbol = operator(&binary.op);
        let flattens =
            matches!(binary.op, BinOpKind::Concat | BinOpKind::Add | BinOpKind::ScAnd | BinOpKind::ScOr);
        match &binary.left {
            Expr::BinOp(left) if flattens && operator(&left.op) == symbol => self.nested(|writer| {
                writer.chain(left);
            }),
            left => self.expression(left),
        };
        self.push(symbol).expression(&binary.right)
    }

    fn items(&mut self, items: &[Expr<'_>]) -> &mut Self {
        for item in items {
            self.expression(item).push(",");
        }
        self
    }

    /// The callee keeps its form, because that selects between a function, a method and a recursive `loop()`.
    fn call(&mut self, call: &Call<'_>) -> &mut Self {
        match &call.expr {
            callee @ (Expr::Var(_) | Expr::GetAttr(_)) => self.unchecked(callee),
            callee => self.parenthesized(callee),
        };
        self.arguments(&call.args)
    }

    fn arguments(&mut self, arguments: &[CallArg<'_>]) -> &mut Self {
        self.push("(").separated(arguments, |writer, argument| {
            match argument {
                CallArg::Pos(value) => writer.expression(value),
                CallArg::Kwarg(name, value) => writer.push(name).push("=").expression(value),
                CallArg::PosSplat(value) => writer.push("*").expression(value),
                CallArg::KwargSplat(value) => writer.push("**").expression(value),
            };
        });
        self.push(")")
    }
}

fn operator(kind: &BinOpKind) -> &'static str {
    match kind {
        BinOpKind::Eq => " == ",
        BinOpKind::Ne => " != ",
        BinOpKind::Lt => " < ",
        BinOpKind::Lte => " <= ",
        BinOpKind::Gt => " > ",
        BinOpKind::Gte => " >= ",
        BinOpKind::ScAnd => " and ",
        BinOpKind::ScOr => " or ",
        BinOpKind::Add => " + ",
        BinOpKind::Sub => " - ",
        BinOpKind::Mul => " * ",
        BinOpKind::Div => " / ",
        BinOpKind::FloorDiv => " // ",
        BinOpKind::Rem => " % ",
        BinOpKind::Pow => " ** ",
        BinOpKind::Concat => " ~ ",
        BinOpKind::In => " in ",
    }
}

fn comparison(kind: &CompareOpKind) -> &'static str {
    match kind {
        CompareOpKind::Eq => " == ",
        CompareOpKind::Ne => " != ",
        CompareOpKind::Lt => " < ",
        CompareOpKind::Lte => " <= ",
        CompareOpKind::Gt => " > ",
        CompareOpKind::Gte => " >= ",
        CompareOpKind::In => " in ",
        CompareOpKind::NotIn => " not in ",
    }
}
