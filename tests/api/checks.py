"""Turns public items into lines of Rust that compile only while the items keep their definitions.

Each line is independent of the others, so a compiler error points to one item. definitions.rs defines the macros.
"""

import re
from collections import defaultdict

from rustdoc import Printer, angled, tagged

NO_GENERICS = {"params": [], "where_predicates": []}
# Stable Rust cannot name most of these, and a bound on `Drop` has no use.
IGNORED_TRAITS = {"Drop", "Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
UNNAMED = re.compile(r"(?<![\w'])_\b")


def with_parameters(path, generics):
    return path + angled([parameter["name"] for parameter in generics["params"]])


class Checks:
    """`extensible` names types and variants that may grow."""

    def __init__(self, crate, extensible):
        self.crate, self.extensible = crate, extensible
        self.printer = Printer(crate)

    def lines(self):
        for item_id, paths in sorted(self.crate.paths.items(), key=lambda entry: entry[1]):
            # A re-export from another crate has no definition here.
            if item := self.crate.items.get(item_id):
                yield from self.item(item, paths)

    def item(self, item, paths):
        kind, inner = tagged(item["inner"])
        match kind:
            case "module":
                pass
            case "function":
                yield from (self.function(path, inner) for path in paths)
            case "constant" | "static":
                yield from (self.value(kind, path, inner) for path in paths)
            case "type_alias":
                yield from self.aliases(paths, self.printer.type(inner["type"]), inner["generics"])
            case "trait":
                yield from self.trait(item["id"], paths[0], inner)
            case "struct" | "enum":
                yield from (self.struct if kind == "struct" else self.enum)(item, paths)
                yield from self.aliases(paths[1:], with_parameters(paths[0], inner["generics"]), inner["generics"])
                impls = [self.crate.items[impl]["inner"]["impl"] for impl in inner["impls"]]
                yield from self.trait_impls(impls)
                yield from sorted(self.members(impls))
            case _:
                raise ValueError(f"{paths[0]}: unsupported item: {kind}")

    def scope(self, generics, body, subject=None):
        """Declares generic parameters around `body`. The argument `x` brings its type's implied bounds."""
        parameters = angled(self.printer.parameters(generics))
        argument = f"x: {subject}" if subject else ""
        return f"const _: () = {{ fn f{parameters}({argument}){self.printer.where(generics)} {{ {body} }} }};"

    def value(self, kind, path, inner, self_type="Self"):
        declared = Printer(self.crate, self_type).type(inner["type"])
        # A constant cannot declare the lifetime parameters of the type that it belongs to.
        path = re.sub(r"'[a-z]\w*", "'static", path)
        return f"const _: &{declared} = &{path};" if kind == "static" else f"const _: {declared} = {path};"

    def aliases(self, paths, target, generics):
        for path in paths:
            yield self.scope(generics, f"typed!(x: {target});", "&" + with_parameters(path, generics))

    def may_grow(self, item, paths):
        return "non_exhaustive" in item["attrs"] or not self.extensible.isdisjoint(paths)

    def fields(self, item, paths, self_type):
        """Returns a pattern for a struct or variant, the checks of its bindings, and whether all are public."""
        kind, value = tagged(tagged(item["inner"])[1]["kind"])
        if value is None:
            return paths[0], "", False
        ids = value if kind == "tuple" else value["fields"]
        public = None not in ids if kind == "tuple" else not value["has_stripped_fields"]
        positional = kind == "tuple" and public
        complete = public and not self.may_grow(item, paths)
        bindings, types = [], []
        for field in (self.crate.items[field_id] for field_id in ids if field_id is not None):
            name = field["name"]
            binding = f"f{name}" if kind == "tuple" else name
            bindings.append(binding if positional or binding == name else f"{name}: {binding}")
            types.append(f"{binding}: {Printer(self.crate, self_type).type(field['inner']['struct_field'])}")
        listed = ", ".join(bindings + [".."] * (not complete))
        pattern = f"{paths[0]}({listed})" if positional else f"{paths[0]} {{ {listed} }}"
        return pattern, f" typed!({', '.join(types)});" if types else "", public

    def struct(self, item, paths):
        generics = item["inner"]["struct"]["generics"]
        subject = with_parameters(paths[0], generics)
        pattern, types, public = self.fields(item, paths, subject)
        if not pattern.endswith("{ .. }"):
            yield self.scope(generics, f"let {pattern} = x;{types}", f"&{subject}")
        if public and not self.extensible.isdisjoint(paths):
            # The update syntax accepts new public fields, but neither a private one nor `non_exhaustive`.
            yield self.scope(generics, f"let _ = {paths[0]} {{ ..x }};", subject)

    def enum(self, item, paths):
        inner = item["inner"]["enum"]
        subject = with_parameters(paths[0], inner["generics"])
        arms = []
        for variant in (self.crate.items[variant_id] for variant_id in inner["variants"]):
            names = [f"{path}::{variant['name']}" for path in paths]
            pattern, types, _ = self.fields(variant, names, subject)
            arms.append(f"E{pattern.removeprefix(paths[0])} => {{{types}{' ' * bool(types)}}}")
        arms += ["_ => {}"] * self.may_grow(item, paths)
        yield self.scope(inner["generics"], f"use {paths[0]} as E; match x {{ {' '.join(arms)} }}", f"&{subject}")

    def members(self, impls):
        for impl in (impl for impl in impls if not impl["trait"]):
            owner, generics = self.printer.type(impl["for"]), impl["generics"]
            if generics["params"] and self.printer.parameters(generics)[-1].endswith(": _"):
                # A caller cannot name the last parameter's bound, and so uses its default.
                *kept, last = generics["params"]
                owner, generics = owner.replace(f", {last['name']}>", ">"), {**generics, "params": kept}
            for member in (self.crate.items[member_id] for member_id in impl["items"]):
                kind, inner = tagged(member["inner"])
                name = f"{owner.replace('<', '::<', 1)}::{member['name']}"
                if kind == "function":
                    yield self.function(name, inner, owner, generics)
                else:
                    yield self.value(kind, name, inner, owner)

    def function(self, path, function, owner="Self", outer=NO_GENERICS):
        printer = Printer(self.crate, owner)
        signature, header, generics = function["sig"], function["header"], (outer, function["generics"])
        parameters = printer.parameters(*generics)
        inputs = [printer.type(node) for _, node in signature["inputs"]]
        output = printer.returns(signature["output"])
        plain = not (parameters or header["is_async"] or header["is_const"] or "'_" in owner)
        # Outside an `impl`, an elided lifetime in the result no longer refers to `&self`.
        if inputs and signature["inputs"][0][0] == "self" and inputs[0].startswith("&"):
            receiver = signature["inputs"][0][1]
            named = Printer(self.crate, owner, receiver["borrowed_ref"]["lifetime"] or "'this")
            if named.returns(signature["output"]) != output:
                inputs[0], output = named.type(receiver), named.returns(signature["output"])
                parameters = ["'this"] * (named.elided == "'this") + parameters
        qualifiers = printer.qualifiers(header)
        pointer = f"{qualifiers}fn({', '.join(inputs)}){output}"
        if plain and "impl " not in pointer:
            binder = f"for{angled(parameters)} " if parameters else ""
            return f"signature!({path}: {binder}{pointer});"
        # No pointer type describes the other functions, so a function with the same signature calls them.
        explicit = [
            part.removeprefix("const ").split(":")[0]
            for part in printer.parameters(function["generics"])
            if not part.startswith("'")
        ]
        names, declarations = [], []
        for index, declared in enumerate(inputs):
            if UNNAMED.search(declared):
                names.append("|| loop {}" if declared.startswith("impl Fn()") else "loop {}")
            else:
                names.append(f"a{index}")
                declarations.append(f"a{index}: {declared}")
        arguments, output = ", ".join(declarations), UNNAMED.sub("impl Sized", output)
        call = f"{path}{'::' * bool(explicit)}{angled(explicit)}({', '.join(names)}){'.await' * header['is_async']}"
        head = f"{qualifiers}fn f{angled(parameters)}({arguments}){output}{printer.where(*generics)}"
        return f"const _: () = {{ {head} {{ {call} }} }};"

    def trait_impls(self, impls):
        groups = defaultdict(set)
        for impl in impls:
            if not impl["trait"] or impl["blanket_impl"] or impl["is_negative"]:
                continue
            name = self.crate.name(impl["trait"]["id"]).split("::")[-1]
            if name == "_" or name in IGNORED_TRAITS:
                continue
            subject = self.printer.type(impl["for"])
            printer = Printer(self.crate, subject, "'static")
            bound = printer.path(impl["trait"])
            for member in (self.crate.items[key] for key in impl["items"] if key in self.crate.items):
                if associated := member["inner"].get("assoc_type"):
                    opening = f"{bound[:-1]}, " if bound.endswith(">") else f"{bound}<"
                    bound = f"{opening}{member['name']} = {printer.type(associated['type'])}>"
            parameters = tuple(printer.parameters(impl["generics"]))
            if parameters == ("'de",):
                parameters, bound = (), "serde::de::DeserializeOwned"
            groups[printer.type(impl["for"]), parameters, printer.where(impl["generics"])].add(bound)
        for (subject, parameters, where), bounds in sorted(groups.items()):
            listed = " + ".join(sorted(bounds))
            if parameters:
                yield f"const _: () = {{ fn f{angled(parameters)}(x: {subject}) -> impl {listed}{where} {{ x }} }};"
            else:
                yield f"implements!({subject}: {listed});"

    def trait(self, trait_id, path, trait):
        """Implements only the required items, so that a new one fails, and calls every method."""
        if trait["generics"]["params"]:
            raise ValueError(f"{path}: generic traits are not supported")
        bound = {"trait_bound": {"trait": {"id": trait_id, "args": None}, "generic_params": [], "modifier": "none"}}
        implementor = {"params": [{"name": "This", "kind": {"type": {"bounds": [bound]}}}], "where_predicates": []}
        required = []
        for member in (self.crate.items[member_id] for member_id in trait["items"]):
            name, (kind, inner) = member["name"], tagged(member["inner"])
            if kind == "function":
                yield self.function(f"This::{name}", inner, "This", implementor)
                if not inner["has_body"]:
                    required.append(self.required_method(name, inner))
            elif kind == "assoc_type":
                own = with_parameters(name, inner["generics"])
                required.append(f"type {own} = This::{own}{self.printer.where(inner['generics'])};")
            elif inner["value"] is None:
                required.append(f"const {name}: {self.printer.type(inner['type'])} = This::{name};")
        if trait["is_dyn_compatible"] and not any(line.startswith("type ") for line in required):
            yield f"const _: Option<&dyn {path}> = None;"
        supertraits = f" where Self: {self.printer.bounds(trait['bounds'])}" if trait["bounds"] else ""
        head = f"impl<This: {path}> {path} for Local<This>{supertraits}"
        yield f"const _: () = {{ struct Local<T>(*const T); {head} {{ {' '.join(required)} }} }};"

    def required_method(self, name, function):
        printer, generics, signature = self.printer, function["generics"], function["sig"]
        inputs = ", ".join(
            f"{'self' if key == 'self' else '_'}: {printer.type(node)}" for key, node in signature["inputs"]
        )
        head = f"{printer.qualifiers(function['header'])}fn {name}{angled(printer.parameters(generics))}({inputs})"
        output = printer.returns(signature["output"])
        body = "async { loop {} }" if output.startswith(" -> impl Future") else "loop {}"
        return f"{head}{output}{printer.where(generics)} {{ {body} }}"
