"""Architecture rules that import-linter cannot check: no I/O in pure code, size limits, isolation of the node shell."""

import ast
import gc
import re
import tomllib
from collections.abc import Iterator
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import grimp
import pytest
from aiohttp import web

from serving.http.fast_requests import PRIVATE_NAMES

ROOT = Path(__file__).resolve().parents[2]
PRODUCT = tuple(tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["root_packages"])
FOLDERS = (*PRODUCT, "client/psephos_client", "examples", "bench", "tests", "scripts")
FILES = sorted(path for folder in FOLDERS for path in (ROOT / folder).rglob("*.py"))
MODULES = [path for path in FILES if path.name != "__init__.py" and path.parts[len(ROOT.parts)] in PRODUCT]

FUNCTION_LINES_MAX = 70  # for JavaScript; ruff limits the complexity of Python functions

# Built-in names that allow input, output or global state without any import.
IMPURE_NAMES = {"open", "print", "input", "breakpoint", "exec", "eval", "__import__", "globals", "id"}
IMPURE_ATTRIBUTES = {
    "uuid1",
    "uuid4",
    "urandom",
    "read_text",
    "write_text",
    "read_bytes",
    "write_bytes",
    "import_module",
}
# These files read only the package's own data, which never change, so they count as pure.
READS_PACKAGE_DATA = {"chain/contracts/contract.py", "chain/secret/edwards.py"}
# A thread of `asyncio.to_thread` runs on after a cancellation. In these modules, it touches no file and no database.
THREADS_ONLY_COMPUTE = {
    "connectors/mirror/mirror.py",
    "light/reading/board.py",
    "light/reading/reads.py",
    "light/reading/recount.py",
    "light/following/walk.py",
    "serving/http/bodies.py",
    "serving/monitoring/metrics.py",
}


def shown(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


def name_of(path: Path) -> str:
    return shown(path).removesuffix(".py").replace("/", ".")


@cache
def parsed(path: Path) -> ast.Module:
    tree = ast.parse(path.read_text(), str(path))
    gc.freeze()  # else each collection of garbage would visit all cached trees
    return tree


@cache
def nodes_of(path: Path) -> list[ast.AST]:
    return list(ast.walk(parsed(path)))


@cache
def configuration() -> dict[str, list[dict[str, list[str]]]]:
    linter: dict[str, list[dict[str, list[str]]]] = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"][
        "importlinter"
    ]
    return linter


def pure_sources() -> list[str]:
    """The pure modules, read from the import-linter contract, so that there is only one list of them."""
    (contract,) = [c for c in configuration()["contracts"] if str(c["name"]).startswith("Pure packages")]
    return contract["source_modules"]


def is_pure(path: Path) -> bool:
    name = name_of(path)
    return any(name == source or name.startswith(source + ".") for source in pure_sources())


PURE = [path for path in FILES if is_pure(path)]


@cache
def graph() -> grimp.ImportGraph:
    return grimp.build_graph(*PRODUCT, include_external_packages=True, cache_dir=None)


def shells() -> set[str]:
    """The modules of the node's shell: its wiring, and the impure modules of its runtime, mempool and monitoring."""
    folders = [ROOT / "node" / name for name in ("", "runtime", "mempool", "monitoring")]
    found = {name_of(path) for path in MODULES if path.parent in folders and not is_pure(path)}
    return found - {"node.monitoring.interfaces"}


def functions(tree: ast.Module) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    for node in ast.walk(tree):
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            yield node


def test_packages_listed_as_pure_exist_and_include_the_core() -> None:
    assert {"merkle", "chain", "node.consensus"} <= set(pure_sources())
    for source in pure_sources():
        path = ROOT / source.replace(".", "/")
        assert path.is_dir() or path.with_suffix(".py").is_file(), f"{source} is listed as pure, and does not exist"
    assert len(PURE) > 20


def test_pure_modules_use_no_io_and_no_coroutines() -> None:
    """Pure modules have no coroutines, never wait, and call no built-in function that does input or output."""
    for path in PURE:
        for node in nodes_of(path):
            line = f"{shown(path)}:{getattr(node, 'lineno', 0)}"
            assert not isinstance(node, (ast.AsyncFunctionDef, ast.Await, ast.AsyncFor, ast.AsyncWith)), (
                f"{line}: async"
            )
            assert not isinstance(node, ast.Global), f"{line}: a global that changes"
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
                assert node.func.id not in IMPURE_NAMES, f"{line}: {node.func.id}()"
            if isinstance(node, ast.Attribute) and shown(path) not in READS_PACKAGE_DATA:
                assert node.attr not in IMPURE_ATTRIBUTES, f"{line}: .{node.attr}"


def test_every_module_has_a_docstring() -> None:
    for path in FILES:
        if path.name == "__init__.py":
            continue
        assert ast.get_docstring(parsed(path)), f"{shown(path)} has no docstring"


@pytest.mark.parametrize("package", PRODUCT)
def test_importing_a_package_loads_nothing(package: str) -> None:
    """Each `__init__.py` holds only its docstring, so that importing a pure module loads no server code."""
    for path in (ROOT / package).rglob("__init__.py"):
        statements = [node for node in parsed(path).body if not isinstance(node, ast.Expr)]
        assert not statements, f"{shown(path)} holds code"


def test_every_package_introduces_itself() -> None:
    """Each folder of the product's modules has an `__init__.py` whose docstring says what the package is for."""
    for folder in sorted({path.parent for path in MODULES}):
        path = folder / "__init__.py"
        assert path.is_file(), f"{shown(path)} is missing"
        assert ast.get_docstring(parsed(path)), f"{shown(path)} does not introduce its package"


def test_code_has_no_markers_of_unfinished_work() -> None:
    for path in FILES:
        marks = ("TO" + "DO", "FIX" + "ME", "XX" + "X:")
        for number, line in enumerate(path.read_text().splitlines(), 1):
            assert not any(mark in line for mark in marks), f"{shown(path)}:{number}: {line.strip()}"
        if path in MODULES:  # tests are exempt: a test double may have methods that must not be called
            for node in nodes_of(path):
                if isinstance(node, ast.Raise) and node.exc is not None:
                    assert "NotImplementedError" not in ast.unparse(node.exc), f"{shown(path)}:{node.lineno}: a stub"


@pytest.mark.parametrize(
    "package", ["merkle", "serving", "chain", "light", "node.consensus", "node.p2p", "node.rpc", "gateway", "bootnode"]
)
def test_other_packages_never_import_the_nodes_shell(package: str) -> None:
    """These packages must not import any present or future module of the node's shell, even indirectly."""
    assert len(shells()) > 3
    reached = graph().find_upstream_modules(package, as_package=True) & shells()
    chains = {
        module: graph().find_shortest_chain(importer=importer, imported=module)
        for module in sorted(reached)
        for importer in [package, *sorted(graph().find_descendants(package))]
        if graph().find_shortest_chain(importer=importer, imported=module)
    }
    assert not reached, f"{package} reaches {chains}"


def test_imports_form_no_cycle() -> None:
    """The graph also has the imports inside functions, and those under `TYPE_CHECKING`."""
    imports = {module: graph().find_modules_directly_imported_by(module) for module in graph().modules}
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as cycle:
        pytest.fail("these modules import each other: " + " → ".join(reversed(cycle.args[1])))


def test_only_signing_imports_secp256k1_and_only_keccak_imports_sha3() -> None:
    """Code that used the libraries directly could forget the low-s rule, or miss the fast backend."""
    assert graph().find_modules_that_directly_import("btclib_secp256k1") == {"chain.signing"}
    assert graph().find_modules_that_directly_import("sha3") == {"merkle.keccak"}


def private_names(tree: ast.Module) -> set[str]:
    """The names with one leading underscore that a file uses but does not own, as far as its syntax shows."""
    nodes = list(ast.walk(tree))
    attributes = [node for node in nodes if isinstance(node, ast.Attribute)]
    own = {node.attr for node in attributes if ast.unparse(node.value) in ("self", "cls")}
    own |= {function.name for function in functions(tree)}
    found = {node.attr for node in attributes} - own - {"_replace", "_asdict", "_fields", "_make", "_exit"}  # public
    for node in nodes:
        if isinstance(node, (ast.Import, ast.ImportFrom)):
            found.update(re.split(r"[\s.,]", ast.unparse(node)))
        elif isinstance(node, ast.Call) and ast.unparse(node.func) in ("getattr", "hasattr", "setattr"):
            found.add(ast.unparse(node.args[1]).strip("'") if isinstance(node.args[1], ast.Constant) else "")
        elif isinstance(node, ast.ClassDef) and any(ast.unparse(base).endswith("Handler") for base in node.bases):
            found |= set(re.findall(r"\w+", ast.unparse(node))) & set(dir(web.RequestHandler))  # inherited names
    return {name for name in found if re.fullmatch(r"_[a-zA-Z]\w*", name)}


def test_private_names_of_a_dependency_are_in_one_file_and_its_version_is_bounded() -> None:
    """Each of these files checks the names at start-up, and falls back to the library's public ones."""
    # The simulator checks the insides of our own engine.
    modules = [path for path in MODULES if shown(path) != "laboratory/sim/node.py"]
    found = {shown(path): names for path in modules if (names := private_names(parsed(path)))}
    assert found == {"serving/http/fast_requests.py": set(PRIVATE_NAMES)}
    assert graph().find_modules_that_directly_import("wasmtime") == {"chain.secret.edwards"}
    declared = " ".join(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"])
    for name in ("aiohttp", "wasmtime"):
        assert re.search(rf"{name}>=[\d.]+,<\d", declared), name


def test_services_know_no_status_code() -> None:
    """They raise a subclass of `Problem`, whose type says what went wrong."""
    may_know = (
        "gateway/api/",
        "gateway/extensions/evidence/",
        "gateway/extensions/organising/elections.py",
        "gateway/extensions/reference/",
        "gateway/messages/problems.py",
        "gateway/messages/responses.py",
        "gateway/config.py",
    )
    for path in MODULES:
        if not shown(path).startswith("gateway/") or shown(path).startswith(may_know):
            continue
        found = re.search(r"\bProblem\(|\b(40[0-9]|41[35]|42[29]|503)\b", path.read_text())
        assert found is None, f"{shown(path)} has {found}"


def test_documents_name_code_that_exists() -> None:
    """Code that a document cites as `package/file.py` or `package/file.py:function` must exist.

    The paths are relative to the project's root. The changelog's tables list removed names in their first column.
    """
    for document in (*ROOT.glob("*.md"), *ROOT.glob("docs/*.md"), *ROOT.glob("docs/*/*.md"), *ROOT.glob("bench/*.md")):
        text = document.read_text()
        if document.name == "CHANGELOG.md":
            text = re.sub(r"(?m)^\|[^|]*", "", text)
        for name, function in re.findall(r"`([\w/]+/\w+\.py)(?::(\w+))?`", text):
            assert (ROOT / name).is_file(), f"{shown(document)} names {name}"
            names = {found.name for found in functions(parsed(ROOT / name))} | {""}
            assert function in names, f"{shown(document)} names {function} in {name}"


def test_names_of_test_files_are_unique() -> None:
    """The folders in `tests` are no packages, so some tools would overlook one of two files with the same name."""
    names = [path.name for path in (ROOT / "tests").rglob("test_*.py")]
    assert sorted({name for name in names if names.count(name) > 1}) == []
    assert not list((ROOT / "tests").glob("*/**/__init__.py"))


def test_every_http_client_trusts_the_same_authorities() -> None:
    """They are `serving.network.authorities.HTTPS`. Chaos is left out: it calls its own network, in plain HTTP."""
    wanted = {f"httpx.{name}": "verify=HTTPS" for name in ("Client", "AsyncClient", "get", "post", "stream", "request")}
    wanted |= {"aiohttp.ClientSession": "connector=", "aiohttp.TCPConnector": "ssl=HTTPS"}
    clients = [
        (f"{shown(path)}:{node.lineno}", wanted[name] in ast.unparse(node))
        for path in MODULES
        if "chaos" not in path.parts
        for node in nodes_of(path)
        if isinstance(node, ast.Call) and (name := ast.unparse(node.func)) in wanted
    ]
    assert len(clients) > 10
    assert [place for place, is_given in clients if not is_given] == []


def test_no_test_imports_a_test() -> None:
    """Shared code is in `tests/support`, so that each test can be read, moved or deleted alone."""
    for path in (ROOT / "tests").rglob("*.py"):
        for node in nodes_of(path):
            if isinstance(node, (ast.Import, ast.ImportFrom)):
                names = [node.module or ""] if isinstance(node, ast.ImportFrom) else []
                names += [alias.name for alias in node.names]
                names = [name for name in names if name != "aiohttp.test_utils"]
                tests = [name for name in names if name.rpartition(".")[2].startswith(("test_", "conftest"))]
                assert not tests, f"{shown(path)}:{node.lineno} imports {tests[0]}"


SCRIPTS = sorted(
    path
    for folder in ("portal/static", "tests/clients", "docs/verify")
    for path in (ROOT / folder).rglob("*.*js")
    if "node_modules" not in path.parts
)
PAGES = sorted((ROOT / "portal/static").glob("*/*"))
# Functions that turn text into markup or code, and styles that the pages' Content-Security-Policy refuses.
REFUSED = re.compile(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\b|new Function|\bstyle\s*[=:]")


@pytest.mark.parametrize("path", SCRIPTS, ids=shown)
def test_functions_of_scripts_stay_small(path: Path) -> None:
    """A JavaScript function above the limit should be split.

    A function is taken to end at the first closing brace that is indented like the function's first line.
    """
    lines = path.read_text().splitlines()
    for first, line in enumerate(lines):
        if re.search(r"(\bfunction\b.*|=>\s*|^\s*(async )?\*?\w+\([^;]*\)\s*)\{$", line):
            depth = len(line) - len(line.lstrip())
            last = next(n for n in range(first + 1, len(lines)) if re.match(rf"\s{{{depth}}}\}}", lines[n]))
            length = last - first + 1
            assert length <= FUNCTION_LINES_MAX, f"{shown(path)}:{first + 1} has {length} lines"


@pytest.mark.parametrize("path", PAGES, ids=shown)
def test_pages_never_insert_text_as_html_or_load_from_other_hosts(path: Path) -> None:
    for number, line in enumerate(path.read_text().splitlines(), 1):
        assert not (path.suffix != ".css" and REFUSED.search(line)), f"{shown(path)}:{number}: {line.strip()}"
        assert not re.search(r"(src|href|url\()\W*https?:", line), f"{shown(path)}:{number} loads from another host"


def test_no_server_closes_a_file_under_a_running_thread() -> None:
    """Use `serving.process.tasks.in_thread` for files and databases: it waits for its thread, even if cancelled."""
    users = {shown(path) for path in MODULES if "to_thread(" in path.read_text()}
    assert {
        name for name in users if not name.startswith(("cluster/", "laboratory/", "psephos/"))
    } == THREADS_ONLY_COMPUTE


def test_no_message_relies_on_an_exception_being_false() -> None:
    """An exception is truthy even if its message is empty. Write `str(error) or ...`, not `error or ...`."""
    for path in MODULES:
        text = path.read_text()
        assert not re.search(r"\b(\w+) or type\(\1\)", text), shown(path)
        for handler in (node for node in nodes_of(path) if isinstance(node, ast.ExceptHandler)):
            for node in ast.walk(handler):
                if isinstance(node, ast.BoolOp) and isinstance(node.op, ast.Or):
                    assert all(ast.unparse(one) != handler.name for one in node.values[:-1]), (
                        f"{shown(path)}:{node.lineno}"
                    )


def test_lines_of_the_pages_scripts_have_at_most_120_characters() -> None:
    """Their formatter breaks neither comments nor texts."""
    lines = ((path, line) for path in ROOT.glob("portal/static/*/*.js") for line in path.read_text().splitlines())
    assert [f"{path.name}: {line}" for path, line in lines if len(line) > 120] == []
