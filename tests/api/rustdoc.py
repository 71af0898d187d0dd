"""Reads rustdoc's JSON: finds the public paths of a crate and prints its types as Rust source."""

from collections import defaultdict

# The format is unstable. This is the version that Rust 1.95 writes.
FORMAT_VERSION = 57

# The prelude, and the imports of definitions.rs.
IN_SCOPE = {
    "AsMut", "AsRef", "Box", "Clone", "Copy", "Debug", "Default", "Display", "DoubleEndedIterator", "Eq",
    "ExactSizeIterator", "Extend", "Fn", "FnMut", "FnOnce", "From", "FromIterator", "Future", "Hash", "Into",
    "IntoIterator", "Iterator", "Option", "Ord", "PartialEq", "PartialOrd", "RefUnwindSafe", "Send", "Sized",
    "String", "Sync", "TryFrom", "Unpin", "UnwindSafe", "Vec",
}  # fmt: skip

# Rustdoc names a foreign item by the module that defines it, which is often private. An item is taken from the
# longest of these modules that contains it, or else from its crate's root or its top-level module in `std`.
FOREIGN_MODULES = {
    "axum_core::extract": "axum::extract",
    "axum_core::response": "axum::response",
    "clap_builder": "clap",
    "http": "axum::http",
    "http::request": "axum::http::request",
    "mlua_sys": "mlua::ffi",
    "prometheus::proto": "prometheus::proto",
    "rustls_pki_types": "rustls::pki_types",
    "serde_core": "serde",
    "std::os::unix::net": "std::os::unix::net",
    "std::sync::atomic": "std::sync::atomic",
    "std::sync::mpsc": "std::sync::mpsc",
    "tokio::io": "tokio::io",
    "tokio::net": "tokio::net",
    "tokio::runtime": "tokio::runtime",
    "tokio::sync::mpsc": "tokio::sync::mpsc",
    "tokio::sync::oneshot": "tokio::sync::oneshot",
    "tokio::sync::watch": "tokio::sync::watch",
    "tokio_rustls::server": "tokio_rustls::server",
}


def tagged(value):
    """Splits a serialized Rust enum into its variant and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts):
    return f"<{', '.join(parts)}>" if parts else ""


def foreign_path(segments):
    crate, *modules, name = segments
    default = crate
    if crate in ("std", "core", "alloc"):
        if name in IN_SCOPE or (modules, name) == (["result"], "Result"):
            return name
        crate, default = "std", f"std::{modules[0]}"
    parents = ("::".join([crate, *modules[:depth]]) for depth in range(len(modules), -1, -1))
    return next((FOREIGN_MODULES[parent] for parent in parents if parent in FOREIGN_MODULES), default) + f"::{name}"


class Crate:
    def __init__(self, document, earlier_paths):
        if document["format_version"] != FORMAT_VERSION:
            raise SystemExit(f"rustdoc's JSON has format {document['format_version']}, expected {FORMAT_VERSION}")
        self.items = {int(key): item for key, item in document["index"].items()}
        self.definitions = {int(key): item for key, item in document["paths"].items()}
        found = defaultdict(set)
        for item_id, path, deprecated in self._walk(document["root"], "", False):
            found[item_id].add((path not in earlier_paths, deprecated, path.count("::"), path))
        # Each item's paths below the crate root. The first names the item. It is one of an earlier release if
        # possible, so that an unchanged item gives the same text.
        self.paths = {item_id: [path for *_, path in sorted(paths)] for item_id, paths in found.items()}

    def _walk(self, module_id, prefix, in_deprecated):
        for item_id in self.items[module_id]["inner"]["module"]["items"]:
            item = self.items[item_id]
            name, deprecated = item["name"], in_deprecated or bool(item["deprecation"])
            if use := item["inner"].get("use"):
                item_id, name = use["id"], use["name"]
                if use["is_glob"]:
                    yield from self._walk(item_id, prefix, deprecated)
                    continue
            yield item_id, prefix + name, deprecated
            if item_id in self.items and "module" in self.items[item_id]["inner"]:
                yield from self._walk(item_id, f"{prefix}{name}::", deprecated)

    def name(self, item_id):
        """Returns `_` for a type of this crate that has no public path."""
        if item_id in self.paths:
            return self.paths[item_id][0]
        definition = self.definitions.get(item_id)
        return foreign_path(definition["path"]) if definition and definition["crate_id"] else "_"


class Printer:
    """Prints `Self` as `self_type`, and an elided lifetime as `elided` if that is given."""

    def __init__(self, crate, self_type="Self", elided=None):
        self.crate, self.self_type, self.elided = crate, self_type, elided

    def lifetime(self, name):
        return self.elided if self.elided and name in (None, "'_") else name

    def type(self, node):
        kind, value = tagged(node)
        match kind:
            case "resolved_path":
                return self.path(value)
            case "generic":
                return self.self_type if value == "Self" else value
            case "primitive":
                return "!" if value == "never" else value
            case "tuple":
                return f"({', '.join(map(self.type, value))}{',' * (len(value) == 1)})"
            case "slice":
                return f"[{self.type(value)}]"
            case "array":
                return f"[{self.type(value['type'])}; {value['len']}]"
            case "borrowed_ref":
                lifetime, target = self.lifetime(value["lifetime"]), self.type(value["type"])
                if target.startswith(("dyn ", "impl ")) and " + " in target:
                    target = f"({target})"
                return f"&{lifetime + ' ' if lifetime else ''}{'mut ' * value['is_mutable']}{target}"
            case "raw_pointer":
                return f"*{'mut' if value['is_mutable'] else 'const'} {self.type(value['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(value)}"
            case "dyn_trait":
                traits = [self.binder(bound) + self.path(bound["trait"]) for bound in value["traits"]]
                return "dyn " + " + ".join(traits + [self.lifetime(value["lifetime"])] * bool(value["lifetime"]))
            case "function_pointer":
                call = self.call([node for _, node in value["sig"]["inputs"]], value["sig"]["output"])
                return f"{self.binder(value)}{self.qualifiers(value['header'])}fn{call}"
            case "qualified_path":
                owner = self.type(value["self_type"])
                if value["trait"] and value["trait"]["path"]:
                    owner = f"<{owner} as {self.path(value['trait'])}>"
                return f"{owner}::{value['name']}{self.arguments(value['args'])}"
        raise ValueError(f"unsupported type: {node}")

    def path(self, node):
        name = self.crate.name(node["id"])
        return name if name == "_" else name + self.arguments(node["args"])

    def call(self, inputs, output):
        # A function type has its own scope for elided lifetimes.
        inner = Printer(self.crate, self.self_type)
        return f"({', '.join(map(inner.type, inputs))}){inner.returns(output)}"

    def returns(self, output):
        return f" -> {self.type(output)}" if output else ""

    def qualifiers(self, header):
        abi, options = tagged(header["abi"])
        words = "".join(f"{word} " for word in ("const", "async", "unsafe") if header[f"is_{word}"])
        return words if abi == "Rust" else f'{words}extern "{abi}{"-unwind" * options["unwind"]}" '

    def arguments(self, node):
        if not node:
            return ""
        kind, value = tagged(node)
        if kind == "parenthesized":
            return self.call(value["inputs"], value["output"])
        printers = {"lifetime": self.lifetime, "type": self.type, "const": lambda constant: constant["expr"]}
        parts = [printers[kind](argument) for kind, argument in map(tagged, value["args"])]
        for constraint in value["constraints"]:
            kind, binding = tagged(constraint["binding"])
            text = f" = {self.type(binding['type'])}" if kind == "equality" else f": {self.bounds(binding)}"
            parts.append(constraint["name"] + text)
        return angled(parts)

    def bounds(self, nodes):
        parts = []
        for kind, value in map(tagged, nodes):
            if kind == "trait_bound":
                parts.append(self.binder(value) + "?" * (value["modifier"] == "maybe") + self.path(value["trait"]))
            elif kind == "outlives":
                parts.append(self.lifetime(value))
            else:
                parts.append(f"use<{', '.join(self.lifetime(name) for _, name in map(tagged, value))}>")
        return " + ".join(parts)

    def binder(self, node):
        names = [parameter["name"] for parameter in node["generic_params"]]
        return f"for{angled(names)} " if names else ""

    def parameters(self, *generics):
        """Returns the declarations of generic parameters, lifetimes first."""
        parts = []
        for parameter in (parameter for each in generics for parameter in each["params"]):
            kind, value = tagged(parameter["kind"])
            if kind == "const":
                parts.append(f"const {parameter['name']}: {self.type(value['type'])}")
            elif not value.get("is_synthetic") and parameter["name"] != "'_":
                bounds = " + ".join(value["outlives"]) if kind == "lifetime" else self.bounds(value["bounds"])
                parts.append(parameter["name"] + (f": {bounds}" if bounds else ""))
        return sorted(parts, key=lambda part: not part.startswith("'"))

    def where(self, *generics):
        parts = []
        for kind, value in (tagged(predicate) for each in generics for predicate in each["where_predicates"]):
            if kind == "lifetime_predicate":
                parts.append(f"{value['lifetime']}: {' + '.join(value['outlives'])}")
            else:
                parts.append(f"{self.binder(value)}{self.type(value['type'])}: {self.bounds(value['bounds'])}")
        return f" where {', '.join(parts)}" if parts else ""
