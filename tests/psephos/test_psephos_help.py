"""The command line explains itself: version, help, examples, suggestions and completion."""

import re
import shlex
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from psephos.cli import SECTIONS, build_parser, main
from serving.version import VERSION


def ended(capsys: pytest.CaptureFixture[str], line: str) -> tuple[object, str]:
    """The exit code and the output of a command line that the parser ends."""
    with pytest.raises(SystemExit) as end:
        main(line.split())
    return end.value.code, "".join(capsys.readouterr())


def test_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert ended(capsys, "--version") == (0, f"psephos {VERSION}\n")


def test_the_help_lists_each_command_in_its_section(capsys: pytest.CaptureFixture[str]) -> None:
    code, text = ended(capsys, "--help")
    assert code == 0
    for heading, section in SECTIONS.items():
        shown = text.partition(f"\n{heading}:\n")[2].partition("\n\n")[0]
        assert re.findall(r"^  (\S+)", shown, re.MULTILINE) == list(section)
    assert ended(capsys, "") == (2, text)


def test_every_command_and_action_has_a_description_and_examples_that_parse() -> None:
    root = build_parser()
    for parser in root.walk():
        assert len(parser.description or "") > 15, f"{parser.prog} has no description"
        assert parser.examples, f"{parser.prog} has no example: add one to EXAMPLES in the command's module"
        text = parser.format_help()
        for example in parser.examples:
            assert f"\n  {example}\n" in text
            if not example.endswith("--help"):
                root.parse_args(shlex.split(example.partition(" > ")[0])[1:])


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("stauts", "status"),
        ("stop", "down"),
        ("version", "--version"),
        ("-v", "--version"),
        ("status -json", "--json"),
        ("--verison", "--version"),
        ("election reslts 1", "results"),
        ("keys ls", "list"),
        ("status --jsno", "--json"),
        ("status --data=x", "--data-dir"),
        ("node --confg node.toml", "--config"),
        ("election create --titel x", "--title"),
        ("bench votes --mode bacth", "batch"),
        ("rules propse", "propose"),
    ],
)
def test_a_mistyped_word_gets_a_suggestion(capsys: pytest.CaptureFixture[str], line: str, meant: str) -> None:
    code, text = ended(capsys, line)
    assert code == 2
    assert f"Did you mean `{meant}`?" in text


def test_a_word_like_no_other_gets_only_the_way_to_the_help(capsys: pytest.CaptureFixture[str]) -> None:
    told = "psephos keys: error: unknown action 'xyzzy'.\nSee `psephos keys --help`.\n"
    assert ended(capsys, "keys xyzzy") == (2, told)


def test_a_value_may_look_like_an_option() -> None:
    options = build_parser(["merkle"]).parse_args(["merkle", "prove", "--leaf=--x", "--", "--tree"])
    assert (options.leaf, str(options.tree)) == ("--x", "--tree")
    assert build_parser(["logs"]).parse_args(["logs", "-fn5"]).lines == 5


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("merkle build a.txt --tree a.txt", "FILE and --tree must name different files"),
        ("merkle build a.txt --proofs ./a.txt", "FILE and --proofs must name different files"),
        ("anchor a.txt --links a.txt.tree", "--tree and --links must name different files"),
        ("anchor a.txt --labels none/a.html", "--labels none/a.html: expected a file in a folder that exists"),
        ("anchor b.txt", "b.txt: No such file"),
        ("anchor a.txt --gateway http://localhost:port", "not a valid URL"),
        ("validators list --rpc http://localhost:port", "not a valid URL"),
        ("election list --gateway http://localhost:1 --api-key-file a.txt", "expected only the key"),
    ],
)
def test_a_wrong_file_or_url_is_named_before_anything_is_written_or_sent(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, line: str, words: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.txt").write_bytes(content := b"secret\nother\n")
    assert main(line.split()) == 1
    told = capsys.readouterr().err
    assert (words in told, "secret" in told) == (True, False), told
    assert [one.read_bytes() for one in tmp_path.iterdir()] == [content]


def test_an_empty_cell_gets_a_warning(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("serial,model\nA,kettle\n,toaster\n")
    assert main(["merkle", "build", str(tmp_path / "a.csv"), "--column", "serial"]) == 0
    assert "the first such leaf has index 1" in capsys.readouterr().err


# These change or run something, or print nothing but data. Every other command lists or verifies.
WITHOUT_JSON = """up, down, logs, start, kill, pause, resume, election create, election encrypt, merkle prove, init,
    genesis, keys new, keys import, keys export, api-key, node, gateway, bootnode, trustee init, trustee backup,
    validators propose, gateways propose, trustees propose, trustees renew, backup, restore, export, mirror,
    guard resume, override make, override sign, sim, completion, partition, heal, election mail,
    journal repair, journal declare-intact"""


def test_every_command_that_lists_or_verifies_has_json() -> None:
    commands = [parser for parser in build_parser().walk() if not parser.below]
    lacking = {one.prog for one in commands if not any("--json" in each.option_strings for each in one.arguments)}
    assert lacking <= {f"psephos {name.strip()}" for name in WITHOUT_JSON.split(",")}


def test_an_option_takes_the_same_kind_of_value_in_every_command() -> None:
    kinds = defaultdict(set)
    for parser in build_parser().walk():
        for argument in parser.arguments:
            for name in argument.option_strings:
                kind = getattr(argument.type, "__name__", "")
                kinds[name].add("flag" if argument.nargs == 0 else kind if kind in ("Path", "int", "float") else "text")
    assert {name: found for name, found in kinds.items() if len(found) > 1} == {"--from": {"int", "text"}}  # a sender


def test_bash_completes_commands_actions_and_options(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["completion", "bash"]) == 0
    script = capsys.readouterr().out
    for line in ("psephos statu", "psephos election resu", "psephos up --deta"):
        script += f"\nCOMP_WORDS=({line}); COMP_CWORD={line.count(' ')}; _shtab_psephos; echo ${{COMPREPLY[*]}}"
    done = subprocess.run(["bash"], input=script, capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["status", "results", "--detach"]


@pytest.mark.parametrize("columns", [40, 80, 200])
def test_the_help_of_completion_has_each_shells_command_on_a_line_of_its_own(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, columns: int
) -> None:
    monkeypatch.setenv("COLUMNS", str(columns))
    _, text = ended(capsys, "completion --help")
    lines = [line.strip() for line in text.splitlines()]
    assert 'eval "$(psephos completion bash)"' in lines
    assert 'autoload -Uz compinit && compinit && eval "$(psephos completion zsh)"' in lines


def test_help_and_version_load_no_command() -> None:
    script = "import sys; from psephos.cli import build_parser; build_parser([]).format_help(); print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    assert {"psephos.commands", "pydantic", "rich", "shtab", "asyncio"}.isdisjoint(loaded)
