"""Prints a module for client/tests/released/ from rustdoc's JSON. Run it in a checkout of the release:

    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Zunstable-options --output-format=json' \\
        cargo doc --no-deps --package=ashlar-{client,types,trust,wire,wire-control}
    python3 tests/release/client_api.py target/doc/ashlar_*.json

The format is unstable; this reads that of Rust 1.100. It starts at the public items of ashlar-client, and follows every
type in a field or a signature.
"""

import json
import sys
import textwrap
from collections.abc import Iterable, Iterator
from itertools import groupby
from pathlib import Path
from typing import Any

Json = dict[str, Any]

PRELUDE = {"Box", "Option", "Result", "String", "Vec", "Send", "Sync", "Iterator", "Future", "From", "TryFrom"}
PRELUDE |= {"Clone", "Copy", "Default", "Eq", "PartialEq", "Ord", "PartialOrd", "Unpin", "AsRef", "FromIterator"}
PRELUDE |= {"Fn", "FnMut", "FnOnce"}
UNCHECKED_TRAITS = {"Freeze", "StructuralPartialEq", "UnsafeUnpin", "Drop", "Numbered"}
PRIVATE_MODULES = {"btree", "map", "set", "range", "arith", "bit", "traits", "nonzero", "bounded", "handle", "bytes"}
PRIVATE_MODULES |= {"socket_addr", "ip_addr", "unwind_safe", "iterator", "collect", "future", "exact_size"}
"""Rustdoc names an item of another crate by where it is defined."""
NAMED_CRATES = {"core", "alloc", "std", "bytes", "serde_core", "tokio"}
"""The types of other third-party crates are left to inference."""
INSTANCES = {"BoxFuture": "BoxFuture<LayerId>", "IdSet": "IdSet<LayerId>", "T": "LayerId"}
BOUNDED_INSTANCES = {"FromReply": "VolumeInfo"}
"""The type for a function's own type parameter, by the parameter's bound."""


class Program:
    def __init__(self, crates: list[Json]) -> None:
        self.public: dict[str, tuple[str, Json, Json]] = {}
        """The shortest public path, the crate and the item, by the path of the definition."""
        self.imports: dict[str, str] = {}
        self.implementors: dict[str, list[str]] = {}
        self.own = ""
        self.parameters: dict[str, str] = {}
        for self.crate in crates:
            root = self.item(self.crate["root"])
            self.visit(root, root["name"])
        self.queue = [key for key in self.public if key.startswith("ashlar_client::")]

    def item(self, number: int) -> Json:
        return dict(self.crate["index"][str(number)])

    def definition(self, number: int) -> str:
        return "::".join(self.crate["paths"][str(number)]["path"])

    def visit(self, item: Json, path: str) -> None:
        match item["inner"]:
            case {"module": module}:
                for child in map(self.item, module["items"]):
                    self.visit(child, f"{path}::{child['name']}" if child["name"] else path)
            case {"use": use}:
                if str(use["id"]) in self.crate["index"]:
                    self.visit(self.item(use["id"]), path if use["is_glob"] else f"{path}::{use['name']}")
            case _:
                key = self.definition(item["id"])
                if key not in self.public or len(path) < len(self.public[key][0]):
                    self.public[key] = (path, self.crate, item)

    def name(self, key: str) -> str:
        """Imports an item unless its name is taken, and queues it if it is one of ours."""
        crate, *modules, name = key.split("::")
        if key in self.public:
            path = self.public[key][0]
            self.queue += [key] * (key not in self.queue)
        elif crate not in NAMED_CRATES:
            return "_"
        elif name in PRELUDE:
            return name
        else:
            crate = {"core": "std", "alloc": "std", "serde_core": "serde"}.get(crate, crate)
            path = "::".join((crate, *(module for module in modules if module not in PRIVATE_MODULES), name))
            path = path.replace("io::error::", "io::")
        return name if self.imports.setdefault(name, path) == path else path

    def path(self, path: Json) -> str:
        name = self.name(self.definition(path["id"]).replace("de::Deserialize", "de::DeserializeOwned"))
        if call := (path["args"] or {}).get("parenthesized"):
            return name + self.signature(call)
        given = (path["args"] or {}).get("angle_bracketed", {})
        arguments = ["'_"] * given.get("args", []).count({"lifetime": "'_"})
        arguments += [self.type(argument["type"]) for argument in given.get("args", ()) if "type" in argument]
        arguments += [
            f"{c['name']} = {self.type(c['binding']['equality']['type'])}" for c in given.get("constraints", ())
        ]
        return f"{name}<{', '.join(arguments)}>" if arguments else name

    def signature(self, call: Json) -> str:
        return f"({', '.join(map(self.type, call['inputs']))}) -> {self.type(call['output'])}"

    def type(self, type_: Json | None, is_argument: bool = False) -> str:
        match type_:
            case None:
                return "()"
            case {"primitive": str(name)}:
                return name
            case {"generic": name}:
                return self.own if name == "Self" else (INSTANCES | self.parameters)[name]
            case {"resolved_path": path}:
                return self.path(path)
            case {"borrowed_ref": reference}:
                target = self.type(reference["type"], is_argument)
                # Rust refuses `&dyn A + B` as ambiguous.
                if len(reference["type"].get("dyn_trait", {}).get("traits", ())) > 1:
                    target = f"({target})"
                return ("&mut " if reference["is_mutable"] else "&") + target
            case {"tuple": items}:
                return f"({', '.join(map(self.type, items))})"
            case {"slice": item}:
                return f"[{self.type(item, is_argument)}]"
            case {"array": array}:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case {"function_pointer": {"sig": call}}:
                return f"fn({', '.join(self.type(item) for _, item in call['inputs'])}) -> {self.type(call['output'])}"
            case {"dyn_trait": bounds}:
                return "dyn " + " + ".join(self.path(bound["trait"]) for bound in bounds["traits"])
            case {"impl_trait": [{"trait_bound": {"trait": trait}}, *_]}:
                return self.implementor(trait) if is_argument else f"dyn {self.path(trait)}"
        raise ValueError(f"unknown kind of type: {type_}")

    def implementor(self, trait: Json) -> str:
        """A type that can be passed as `impl Trait`, or for a type parameter with this bound."""
        match trait["args"]:
            case {"angle_bracketed": {"constraints": [{"name": "Output"} as output]}}:
                return f"std::future::Ready<{self.type(output['binding']['equality']['type'])}>"
            case {"parenthesized": call}:
                return "fn" + self.signature(call)
            case {"angle_bracketed": {"constraints": [item]}}:
                return f"std::vec::IntoIter<{self.type(item['binding']['equality']['type'], is_argument=True)}>"
            case {"angle_bracketed": {"args": [target]}}:
                return ("&" if trait["path"] == "AsRef" else "") + self.type(target["type"])
        return BOUNDED_INSTANCES.get(trait["path"], "String")

    def fields(self, kind: Any) -> str:
        match kind:
            case {"tuple": fields} if None not in fields:
                return f"({', '.join(self.type(self.item(field)['inner']['struct_field']) for field in fields)})"
            case {"plain": {"fields": fields}} | {"struct": {"fields": fields}} if fields:
                named = (f"{f['name']}: {self.type(f['inner']['struct_field'])}" for f in map(self.item, fields))
                return f" {{ {', '.join(named)} }}"
        return ""

    def members(self, numbers: Iterable[int]) -> Iterator[str]:
        calls: dict[str, list[str]] = {}
        for item in map(self.item, numbers):
            if function := item["inner"].get("function"):
                self.parameters = {name: self.implementor(trait) for name, trait in parameter_bounds(function)}
                arguments = ", ".join(self.type(type_, is_argument=True) for _, type_ in function["sig"]["inputs"])
                call = f"{item['name']}({arguments}) -> {self.type(function['sig']['output'])}"
                calls.setdefault("awaits" if function["header"]["is_async"] else "calls", []).append(call)
            else:
                yield f"let _: {self.type(item['inner']['assoc_const']['type'])} = {self.own}::{item['name']};"
        self.parameters = {}
        yield from (f"{macro}!({self.own}: {', '.join(listed)});" for macro, listed in calls.items())

    def implementations(self, numbers: list[int]) -> Iterator[str]:
        traits, members = set(), []
        for block in (self.item(number)["inner"]["impl"] for number in numbers):
            trait = block["trait"]
            if not trait:
                members += block["items"]
            elif not (block["blanket_impl"] or block["is_negative"] or trait["path"] in UNCHECKED_TRAITS):
                target = block["for"].get("resolved_path", {}).get("path", "")
                # Conversions into other types are listed too.
                if target.split("::")[-1] == self.own.split("<")[0].split("::")[-1]:
                    traits.add(self.path(trait))
        bounds = " + ".join(sorted(trait for trait in traits if "<_>" not in trait)).replace("&", "&'static ")
        self.implementors.setdefault(bounds, []).append(self.own)
        yield from self.members(members)

    def required_methods(self, numbers: list[int]) -> Iterator[str]:
        for item in map(self.item, numbers):
            function = item["inner"]["function"]
            if not function["has_body"]:
                arguments = "".join(f", _: {self.type(type_)}" for _, type_ in function["sig"]["inputs"][1:])
                yield f"fn {item['name']}(&self{arguments}) -> {self.type(function['sig']['output'])} {{ any() }}"

    def uses(self, key: str) -> Iterator[str]:
        _, self.crate, item = self.public[key]
        name = self.name(key)
        self.own = INSTANCES.get(name, name)
        match item["inner"]:
            case {"struct": {"kind": kind, "impls": blocks}}:
                if fields := self.fields(kind):
                    is_open = kind.get("plain", {}).get("has_stripped_fields") or "non_exhaustive" in item["attrs"]
                    yield f"{'reads' if is_open else 'builds'}!({name}{fields});"
                yield from self.implementations(blocks)
            case {"enum": {"variants": variants, "impls": blocks}}:
                listed = (v["name"] + self.fields(v["inner"]["variant"]["kind"]) for v in map(self.item, variants))
                yield f"variants!({name}: {', '.join(listed)});"
                yield from self.implementations(blocks)
            case {"trait": {"items": methods}}:
                yield f"impl {name} for Double {{ {' '.join(self.required_methods(methods))} }}"
                self.own = f"dyn {name}"
                yield from self.members(methods)
            case {"function": {"sig": call, "header": {"is_async": is_async}}}:
                arguments = (f"any::<{self.type(type_, is_argument=True)}>()" for _, type_ in call["inputs"])
                result, value = self.type(call["output"]), f"{name}({', '.join(arguments)})"
                if is_async:
                    result, value = f"&(dyn Future<Output = {result}> + Send)", f"&{value}"
                yield f"let _: {result} = {value};"
            case {"type_alias": {"type": type_}}:
                yield f"let _: {self.type(type_)} = any::<{self.own}>();"
            case {"constant": {"type": type_}}:
                yield f"let _: {self.type(type_)} = {name};"
            case _:
                raise ValueError(f"unknown kind of item: {key}")


def parameter_bounds(function: Json) -> Iterator[tuple[str, Json]]:
    """The first trait that each of a function's own type parameters must implement."""
    generics = function["generics"]
    clauses = [clause["bound_predicate"] for clause in generics["where_predicates"]]
    for parameter in generics["params"]:
        match parameter:
            case {"name": name, "kind": {"type": {"is_synthetic": False, "bounds": bounds}}}:
                later = [
                    bound for clause in clauses if clause["type"] == {"generic": name} for bound in clause["bounds"]
                ]
                yield name, [*bounds, *later][0]["trait_bound"]["trait"]


def wrapped(line: str, indent: str = "") -> str:
    return textwrap.fill(line, 120, initial_indent=indent, subsequent_indent=indent + "    ", break_on_hyphens=False)


def main(files: list[str]) -> None:
    program = Program([json.loads(Path(file).read_text()) for file in files])
    # The queue grows meanwhile.
    lines = [line for key in program.queue for line in program.uses(key)]
    lines += [f"implements!({', '.join(types)}: {bounds});" for bounds, types in sorted(program.implementors.items())]
    print("//! Generated by tests/release/client_api.py.\n\nuse crate::*;")
    paths = sorted(path.rsplit("::", 1) for path in program.imports.values())
    for module, group in groupby(paths, lambda path: path[0]):
        print(wrapped(f"use {module}::{{{', '.join(name for _, name in group)}}};"))
    print("\nfn program() {\n    struct Double;", *(wrapped(line, "    ") for line in lines), "}", sep="\n")


if __name__ == "__main__":
    main(sys.argv[1:])
