"""`psephos publish`: writes block hashes into a public chain."""

import argparse
import asyncio
from pathlib import Path

import uvloop

from chain.errors import CommandError, OperatorError
from chain.signing import SigningKey
from connectors.publish.config import PublishConfig
from connectors.publish.preflight import check_endpoints
from connectors.publish.service import publish
from gateway.outbox.disk import FileLock, InUse
from psephos.helpers.follow import add_source_options, open_source, source_words
from psephos.helpers.gatewayclient import api_key_in
from psephos.helpers.output import Document, add_json, result
from serving.disk.keyfiles import create_key, load_key, read_new_password, read_private
from serving.process.logs import configure
from serving.process.stopping import run_until_stopped
from serving.settings import load_settings, make_folders, with_sources
from serving.text.terminal import printable

EXAMPLES = ("psephos publish --config publish.toml --check",)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Writes the hash of the newest final block to a public chain whenever the state has changed, "
        "and waits until that transaction is final. The command runs in the foreground, and creates its key file "
        "if there is none. docs/guides/publishing.md has a sample configuration."
    )
    parser.add_argument("--config", type=Path, required=True, metavar="F", help="the publisher's TOML file")
    parser.add_argument("--check", action="store_true", help="test the endpoints and show the costs, but send nothing")
    add_json(parser)
    add_source_options(parser)
    parser.add_argument("--log-format", choices=("text", "json"), help="default: as set in the --config file")


def run(options: argparse.Namespace) -> int:
    """Publish until a signal stops the process. With --check, only test the endpoints, and return 1 if a test fails."""
    if not options.config.is_file():
        raise CommandError(
            f"there is no configuration file {options.config}: docs/guides/publishing.md has one to copy"
        )
    if options.json and not options.check:
        raise CommandError("--json needs --check. For logs in JSON, use --log-format json")
    try:
        config = load_settings(PublishConfig, options.config)
        make_folders(config)
        with result(options, has_progress=True) as document:
            key = _load_or_make_key(config)
            if options.check:
                document |= asyncio.run(_check(config, "0x" + key.address.hex()))
                return 0 if document["valid"] else 1
        lock = FileLock(config.key, "a key")
        file = config.api_key
        api_key = None if file is None else api_key_in(file, read_private(file, "the API key"), "api_key")
        source = open_source(options)
        configure("publisher", config.log.level, options.log_format or config.log.format)
        uvloop.run(run_until_stopped(publish(config, key, source, api_key, source_words(options))))
        lock.release()
    except InUse:
        raise CommandError(f"another process uses the key {config.key}: each publisher needs its own key") from None
    except OSError as error:
        raise CommandError(f"signed transactions cannot be saved, so no more are sent: {error}") from None
    except OperatorError as error:
        error.args = (with_sources(PublishConfig, error),)  # its class may have an exit code of its own
        raise
    return 0


def _load_or_make_key(config: PublishConfig) -> SigningKey:
    if config.key.exists():
        return load_key(config.key, config.key_password_file, what="the publisher's key")
    password = None if config.key_password_file is None else read_new_password(config.key_password_file)
    key = create_key(config.key, password)
    print(f"created the key {config.key}: fund its account 0x{key.address.hex()} on {config.network}")
    return key


async def _check(config: PublishConfig, account: str) -> Document:
    findings = []
    async for finding in check_endpoints(config, account):
        findings.append(finding)
        print(f"{'✓' if finding.passed else '✗'} {printable(finding.description)}", flush=True)
    is_valid = all(finding.passed for finding in findings)
    return {"valid": is_valid, "account": account, "findings": [finding._asdict() for finding in findings]}
