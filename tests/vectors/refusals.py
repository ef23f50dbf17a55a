"""Finds the refusals in the checkers' code, and rewrites that code so that each can be watched, or disabled alone.

A refusal is a place at which a checker says no:

- in Python: a `raise`, a call of a function that only checks, or a reason that a function `explain_…` returns;
- in a script: a `must`, a `throw`, a call of a function that only checks, or an early return of a label's verdict.

A condition such as `if a or b` or `must(a && b)` is two refusals. A refusal's name is its file and its code, without a
line number, so that it stays the same while the code around it changes.

As a plugin of pytest, this module disables the refusal that the variable DISABLED_REFUSAL names.
"""

import ast
import os
import re
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
SCRIPTS = "portal/static"
# For each Python file, a pattern for the names of its functions that count.
PYTHON = {str(path.relative_to(ROOT)): ".*" for path in sorted(ROOT.glob("light/checking/*.py"))} | {
    "chain/finality.py": ".*",
    "merkle/log.py": "verify_.*|root_from_inclusion_proof|_check_hashes",
    "merkle/patricia.py": "verify|fetch",
    "merkle/trees.py": "algorithm|product_hash|steps_of|leaf_index|root_of_proof|verify",
    "psephos/commands/verify.py": "_check|_public_steps|_with_proof",
}
RECEIPT_SCRIPTS = ("form", "receipt", "publication", "tree", "trie", "secp256k1", "bytes", "recount")
LABEL_SCRIPTS = ("lib/batch.js", "pages/product.js")
JAVASCRIPT = (*(f"lib/{name}.js" for name in RECEIPT_SCRIPTS), *LABEL_SCRIPTS, "pages/check.js")
_CHECKS = re.compile(r"_?(check|verify|compare|proven_slots|iter_\w*steps)\w*|end|format")
_FIRINGS_MAX = 200_000  # a disabled refusal that fires more often has left a loop without its end


class Switch:
    """The state of the rewritten Python code. `fired` gathers the refusals that have fired, or would have."""

    def __init__(self) -> None:
        self.disabled = os.environ.get("DISABLED_REFUSAL")
        self.fired: list[str] = []

    def refuses(self, name: str, condition: object = True) -> bool:
        if not condition:
            return False
        self.fired.append(name)
        assert name != self.disabled or len(self.fired) < _FIRINGS_MAX, "endless"
        return name != self.disabled

    @contextmanager
    def around(self, name: str) -> Iterator[None]:
        """Drop the exception of a statement, if that is the disabled refusal."""
        try:
            yield
        except Exception:
            if self.refuses(name):
                raise


SWITCH = Switch()


def _name(found: list[str], place: str, code: str) -> str:
    """Add a refusal to `found`, and return its name. A number tells equal ones apart."""
    name = plain = f"{place}: {' '.join(code.split())[:100].strip()}"
    number = 1
    while name in found:
        number += 1
        name = f"{plain} #{number}"
    found.append(name)
    return name


# --- Python --------------------------------------------------------------------------------------------------------


class _Rewriter(ast.NodeTransformer):
    def __init__(self, path: str) -> None:
        self.found: list[str] = []
        self._path = path
        self._function = ""

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.AST:
        if not re.fullmatch(PYTHON[self._path], node.name):
            return node
        outer = self._function
        self._function = node.name
        self.generic_visit(node)
        self._function = outer
        return node

    def visit_If(self, node: ast.If) -> ast.AST:
        last = node.body[-1]
        is_reason = self._function.startswith("explain_") and isinstance(last, ast.Return)
        if not self._function or not (isinstance(last, ast.Raise) or is_reason):
            return self.generic_visit(node)
        parts = [self._switch("refuses", ast.unparse(part), part) for part in _alternatives(node.test)]
        node.test = parts[0] if len(parts) == 1 else ast.BoolOp(ast.Or(), parts)
        node.orelse = [self.visit(statement) for statement in node.orelse]
        return node

    def visit_Raise(self, node: ast.Raise) -> ast.AST:
        return self._around(node)

    def visit_Expr(self, node: ast.Expr) -> ast.AST:
        call = node.value.value if isinstance(node.value, ast.Yield | ast.YieldFrom) else node.value
        is_check = isinstance(call, ast.Call) and _CHECKS.fullmatch(ast.unparse(call.func).rpartition(".")[2])
        return self._around(node) if is_check else node

    def _around(self, node: ast.stmt) -> ast.AST:
        if not self._function:
            return node
        return ast.copy_location(ast.With([ast.withitem(self._switch("around", ast.unparse(node)))], [node]), node)

    def _switch(self, method: str, code: str, *arguments: ast.expr) -> ast.expr:
        # Versions of Python differ in the quotes with which they write an f-string.
        name = _name(self.found, f"{self._path} {self._function}", code.replace('"', "'"))
        function = ast.Attribute(ast.Name("_SWITCH", ast.Load()), method, ast.Load())
        return ast.Call(function, [ast.Constant(name), *arguments], [])


def _alternatives(test: ast.expr) -> list[ast.expr]:
    """The parts of a condition of which each alone makes it true: those of `a or b`, and of `(a, b) != (c, d)`."""
    match test:
        case ast.BoolOp(ast.Or(), values):
            return [part for value in values for part in _alternatives(value)]
        case ast.Compare(ast.Tuple(left), [ast.NotEq()], [ast.Tuple(right)]):
            return [ast.Compare(one, [ast.NotEq()], [other]) for one, other in zip(left, right, strict=True)]
    return [test]


def rewrite_python(path: str) -> tuple[ast.Module, list[str]]:
    """The rewritten code of a file of PYTHON, and the names of its refusals."""
    rewriter = _Rewriter(path)
    tree = rewriter.visit(ast.parse((ROOT / path).read_text(encoding="utf-8")))
    return ast.fix_missing_locations(tree), rewriter.found


class _Loader(SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType:
        return compile(rewrite_python(fullname.replace(".", "/") + ".py")[0], self.path, "exec")

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["_SWITCH"] = SWITCH
        super().exec_module(module)


class _Finder:
    def find_spec(self, fullname: str, path: Sequence[str] | None, _target: Any = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(fullname, path) if fullname.replace(".", "/") + ".py" in PYTHON else None
        if spec is not None:
            spec.loader = _Loader(fullname, spec.origin or "")
        return spec


def rewrite_imports() -> None:
    """From now on, import the rewritten code of the files of PYTHON."""
    assert not {path.removesuffix(".py").replace("/", ".") for path in PYTHON} & sys.modules.keys(), "too late"
    sys.meta_path.insert(0, _Finder())


# --- the pages' scripts --------------------------------------------------------------------------------------------

_LITERAL = r"""//.*|/\*[\s\S]*?\*/|'(?:[^'\\\n]|\\.)*'|`[^`]*`|(?<=[(!\s])/(?![\s/*])(?:[^/\\\n]|\\.)+/"""
_START = re.compile(rf"{_LITERAL}|(?<!function )\b(?:(must|if |check[A-Z]\w*)\(|(throw ))")
_TOKEN = re.compile(rf"{_LITERAL}|&&|\|\||[(\[{{}}\]),]")


def _split(source: str, begin: int, operator: str) -> tuple[list[str], int]:
    """Split the expression that begins at `begin` and ends before a "," or ")". Returns its parts and its end."""
    parts = []
    depth = 0
    for token in _TOKEN.finditer(source, begin):
        if depth == 0 and token[0] in (operator, ",", ")"):
            parts.append(source[begin : token.start()])
            begin = token.end()
            if token[0] != operator:
                return parts, token.start()
        depth += (token[0] in "([{") - (token[0] in ")]}")
    raise ValueError(f"the expression at {source[begin : begin + 40]!r} has no end")


def rewrite_script(path: str) -> tuple[str, list[str]]:
    """The rewritten code of a file of JAVASCRIPT, and the names of its refusals. `pages.mjs` defines `refuses`."""
    source = (ROOT / SCRIPTS / path).read_text(encoding="utf-8")
    refusal = re.compile(
        r"\)\s+(throw |return null|return say|return damaged)" if path in LABEL_SCRIPTS else r"\)\s+(throw )"
    )
    found: list[str] = []

    def refuses(code: str, condition: str) -> str:
        return f"refuses({_name(found, path, code)!r}, {condition})"

    written = ""
    at = 0
    while start := _START.search(source, at):
        written += source[at : start.start()]
        at = start.end()
        in_must = "function must(" in source[at - 60 : at]
        if start[1] == "must":
            parts, at = _split(source, at, "&&")
            written += "must(" + " && ".join("!" + refuses(f"must({part.strip()})", f"!({part})") for part in parts)
        elif (
            start[1] == "if "
            and not in_must
            and (then := refusal.match(source, (split := _split(source, at, "||"))[1]))
        ):
            written += "if (" + " || ".join(refuses(f"if ({part.strip()})", part) for part in split[0]) + then[0]
            at = then.end()
        elif start[2] and not in_must:
            code = source[start.start() :].partition("\n")[0]
            written += f"for (const _ of {refuses(code, 'true')} ? [0] : []) throw "
        elif start[1] and start[1].startswith("check"):
            name = _name(found, path, source[start.start() :].partition("\n")[0])
            written += f"watched({name!r}, {start[1]})("
        else:
            written += start[0]
    return written + source[at:], found


def write_scripts(folder: Path) -> None:
    """Copy the pages' scripts into `folder`, with the rewritten code of JAVASCRIPT."""
    shutil.copytree(ROOT / SCRIPTS, folder)
    for path in JAVASCRIPT:
        (folder / path).write_text(rewrite_script(path)[0], encoding="utf-8")


def find_refusals() -> list[str]:
    """The names of all refusals."""
    found = [*(rewrite_python(path)[1] for path in PYTHON), *(rewrite_script(path)[1] for path in JAVASCRIPT)]
    return [name for names in found for name in names]


if SWITCH.disabled is not None:
    rewrite_imports()
