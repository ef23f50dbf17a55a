"""Eleven kinds of connections that must be refused, over real sockets; none of their messages reaches a handler."""

import asyncio
import ssl
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding

from chain.domain import Domain
from node.p2p import identity
from node.p2p.framing import encode_frame
from node.p2p.identity import authority_key, issue_leaf
from node.p2p.kinds import FrameKind
from tests.support.node.peers import (
    DOMAIN,
    HandMadePeer,
    Node,
    PeerGroup,
    client_context,
    hello_frame,
    key_of,
    leaf_context,
    until,
)

MEMBER, NON_MEMBER, SERVER = 2, 99, 1
MESSAGE = encode_frame(FrameKind.STATUS, b"let me in")


def good_leaf(session_key: Ed25519PrivateKey, *, number: int = MEMBER, life_s: int = 3600) -> bytes:
    now_s = int(time.time())
    return issue_leaf(
        key_of(number),
        session_key.public_key(),
        DOMAIN,
        not_before_s=now_s - 7200,
        not_after_s=now_s + life_s,
    )


def reissued(leaf: bytes, *, issuer: Ed25519PrivateKey, session_key: Ed25519PublicKey) -> bytes:
    """Copy the identity claim of `leaf` into a new certificate for the TLS key `session_key`, signed by `issuer`."""
    old = x509.load_der_x509_certificate(leaf)
    builder = (
        x509.CertificateBuilder(issuer_name=old.issuer, subject_name=old.subject, public_key=session_key)
        .serial_number(old.serial_number)
        .not_valid_before(old.not_valid_before_utc)
        .not_valid_after(old.not_valid_after_utc)
    )
    for extension in old.extensions:
        builder = builder.add_extension(extension.value, critical=extension.critical)
    return builder.sign(issuer, None).public_bytes(Encoding.DER)


def attempt(port: int, context: ssl.SSLContext | None, data: bytes) -> bytes:
    """Connect, send all data with the handshake's last message, and read until the server closes the connection."""
    peer = HandMadePeer(port, context)
    try:
        peer.begin(data)
        return peer.read_to_end()
    except (EOFError, ssl.SSLError, ConnectionError):
        return b""
    finally:
        peer.close()


async def assert_refused(server: Node, context: ssl.SSLContext | None, data: bytes = hello_frame() + MESSAGE) -> None:
    said = await asyncio.to_thread(attempt, server.port, context, data)
    assert said == b""  # the server has not even sent its hello
    assert server.events == []
    assert server.network.peers() == []


async def test_member_with_a_valid_certificate_is_accepted(peer_group: PeerGroup) -> None:
    """Control case for the tests below: with a valid certificate, the message reaches the handler."""
    server = await peer_group.start(SERVER)
    session_key = Ed25519PrivateKey.generate()
    context = leaf_context(good_leaf(session_key), session_key)
    peer = HandMadePeer(server.port, context)
    await asyncio.to_thread(peer.begin, hello_frame() + MESSAGE)
    await until(lambda: server.received() == [(FrameKind.STATUS, b"let me in")])
    assert server.connected_to() == {key_of(MEMBER).address}
    peer.close()
    await until(lambda: server.lost())


async def test_1_non_member_is_refused(peer_group: PeerGroup) -> None:
    server = await peer_group.start(SERVER)
    await assert_refused(server, client_context(NON_MEMBER))


async def test_2_peer_without_a_certificate_is_refused(peer_group: PeerGroup) -> None:
    server = await peer_group.start(SERVER)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    await assert_refused(server, context)


async def test_3_certificate_from_another_issuer_is_refused(peer_group: PeerGroup) -> None:
    """A member's certificate is refused if it was not issued by the network's certificate authority."""
    server = await peer_group.start(SERVER)
    session_key = Ed25519PrivateKey.generate()
    leaf = reissued(good_leaf(session_key), issuer=Ed25519PrivateKey.generate(), session_key=session_key.public_key())
    await assert_refused(server, leaf_context(leaf, session_key))


async def test_4_claim_copied_to_another_tls_key_is_refused(peer_group: PeerGroup) -> None:
    """An attacker copies a member's identity claim into a certificate for another TLS key, and is refused."""
    server = await peer_group.start(SERVER)
    thief = Ed25519PrivateKey.generate()
    leaf = reissued(
        good_leaf(Ed25519PrivateKey.generate()), issuer=authority_key(DOMAIN), session_key=thief.public_key()
    )
    await assert_refused(server, leaf_context(leaf, thief))


async def test_4_peer_with_the_servers_own_key_is_refused(peer_group: PeerGroup) -> None:
    """A caller that uses the server's own node key is refused, although that key belongs to a member."""
    server = await peer_group.start(SERVER)
    await assert_refused(server, client_context(SERVER))


@pytest.mark.parametrize("life_s", [-1, -3600])
async def test_5_expired_certificate_is_refused(peer_group: PeerGroup, life_s: int) -> None:
    server = await peer_group.start(SERVER)
    session_key = Ed25519PrivateKey.generate()
    await assert_refused(server, leaf_context(good_leaf(session_key, life_s=life_s), session_key))


async def test_5_certificate_reissued_with_a_later_expiry_is_refused(peer_group: PeerGroup) -> None:
    """Anybody can reissue a certificate with a later expiry.

    The reissued certificate is refused, because the node key's signature covers the original expiry.
    """
    server = await peer_group.start(SERVER)
    session_key = Ed25519PrivateKey.generate()
    expired = x509.load_der_x509_certificate(good_leaf(session_key, life_s=-60))
    claim = expired.extensions.get_extension_for_oid(identity.CLAIM_OID)
    fresh = x509.load_der_x509_certificate(good_leaf(session_key))
    builder = (
        x509.CertificateBuilder(issuer_name=fresh.issuer, subject_name=fresh.subject, serial_number=7)
        .public_key(session_key.public_key())
        .not_valid_before(fresh.not_valid_before_utc)
        .not_valid_after(fresh.not_valid_after_utc)
        .add_extension(claim.value, critical=False)
    )
    leaf = builder.sign(authority_key(DOMAIN), None).public_bytes(Encoding.DER)
    await assert_refused(server, leaf_context(leaf, session_key))


@pytest.mark.parametrize(
    "domain", [Domain(DOMAIN.chain_id, bytes(32)), Domain(DOMAIN.chain_id + 1, DOMAIN.genesis_hash)]
)
async def test_6_peer_of_another_network_is_refused(peer_group: PeerGroup, domain: Domain) -> None:
    server = await peer_group.start(SERVER)
    await assert_refused(server, client_context(MEMBER, domain))


async def test_7_tls_1_2_is_refused(peer_group: PeerGroup) -> None:
    server = await peer_group.start(SERVER)
    context = client_context(MEMBER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    await assert_refused(server, context)


async def test_8_plain_text_is_refused(peer_group: PeerGroup) -> None:
    server = await peer_group.start(SERVER)
    said = await asyncio.to_thread(attempt, server.port, None, hello_frame() + MESSAGE)
    assert said[:1] in (b"", b"\x15")  # at most a TLS alert
    assert server.events == []
    assert server.network.peers() == []


async def test_9_removed_member_is_disconnected_and_refused(peer_group: PeerGroup) -> None:
    """A former member is disconnected, and cannot connect again."""
    server = await peer_group.start(SERVER)
    peer = HandMadePeer(server.port, client_context(MEMBER))
    await asyncio.to_thread(peer.begin, hello_frame())
    await until(lambda: server.connected_to() == {key_of(MEMBER).address})
    peer_group.members.discard(key_of(MEMBER).address)
    server.network.members_changed()
    assert server.network.peers() == []
    await asyncio.to_thread(peer.read_to_end)
    await until(lambda: server.lost() == ["is no longer a member"])
    peer.close()
    server.events.clear()
    await assert_refused(server, client_context(MEMBER))


@pytest.mark.parametrize(("oldest", "newest"), [(2, 2), (2, 9)])
async def test_10_peer_without_a_common_version_is_refused(peer_group: PeerGroup, oldest: int, newest: int) -> None:
    """Both sides state their versions. Without a common version, no message is accepted."""
    server = await peer_group.start(SERVER)
    said = await asyncio.to_thread(attempt, server.port, client_context(MEMBER), hello_frame(oldest, newest) + MESSAGE)
    assert said[4:5] in (b"", bytes((FrameKind.HELLO,)))  # the server's hello, or nothing if it closed first
    assert server.events == []
    assert server.network.peers() == []


async def test_11_claim_with_an_invalid_signature_is_refused(
    peer_group: PeerGroup, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No address at all can be recovered from a signature of zeros."""
    server = await peer_group.start(SERVER)
    session_key = Ed25519PrivateKey.generate()
    with monkeypatch.context() as patch:
        patch.setattr("chain.signing.SigningKey.sign", lambda *_: bytes(65))
        leaf = good_leaf(session_key)
    with pytest.raises(identity.InvalidIdentity, match="invalid signature"):
        identity.read_leaf(leaf, DOMAIN)
    await assert_refused(server, leaf_context(leaf, session_key))


async def test_messages_are_ignored_unless_a_hello_comes_first(peer_group: PeerGroup) -> None:
    """If a member's first message is not a hello, all its messages are ignored."""
    server = await peer_group.start(SERVER)
    said = await asyncio.to_thread(attempt, server.port, client_context(MEMBER), MESSAGE + hello_frame())
    assert said[4:5] in (b"", bytes((FrameKind.HELLO,)))
    assert server.events == []


@pytest.mark.slow
async def test_dialler_refuses_a_peer_other_than_the_one_dialled(peer_group: PeerGroup) -> None:
    """Member 3 answers where member 2 was expected. Its certificate is good, but this session is refused."""
    other = await peer_group.start(3)
    wrong = await peer_group.start(SERVER, knows=[(key_of(2).address, other.network.endpoint)])
    control = await peer_group.start(4, knows=[(key_of(3).address, other.network.endpoint)])
    await until(lambda: control.connected_to() == {key_of(3).address})
    await asyncio.sleep(0.3)  # enough for several attempts by `wrong`
    assert wrong.events == []
    assert other.connected_to() == {key_of(4).address}


async def test_a_peer_whose_versions_overlap_ours_is_admitted(peer_group: PeerGroup) -> None:
    server = await peer_group.start(SERVER)
    peer = HandMadePeer(server.port, client_context(MEMBER))
    await asyncio.to_thread(peer.begin, hello_frame(1, 5))
    await until(lambda: server.connected_to())
    assert server.connected_to() == {key_of(MEMBER).address}
    peer.close()
