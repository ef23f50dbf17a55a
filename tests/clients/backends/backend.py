"""A backend on the client that openapi-python-client generates. Its argument is the gateway's URL."""

import sys
import uuid

from psephos_gateway_client import AuthenticatedClient, models
from psephos_gateway_client.api.anchors import anchors_show, anchors_submit
from psephos_gateway_client.api.elections import elections_close, elections_create, records_record
from psephos_gateway_client.api.votes import votes_batch, votes_results, votes_submit
from psephos_gateway_client.types import File

WAIT = "wait=30"
client = AuthenticatedClient(
    sys.argv[1], token="unused", raise_on_unexpected_status=True, httpx_args={"trust_env": False}
)

question = models.QuestionBody(title="Chair", options=["Ada", models.OptionBody(name="Grace")])
definition = models.ElectionBody(election_id=str(uuid.uuid4()), title="Board", questions=[question])
election = elections_create.sync(client=client, body=definition, prefer=WAIT)
assert isinstance(election, models.ChangedElection), election
id_ = election.election_id

vote = votes_submit.sync(client=client, body=models.VoteBody(id_, voter_id="ann", choice="Ada"), prefer=WAIT)
assert isinstance(vote, models.VoteResponse), vote
second = votes_submit.sync(client=client, body=models.VoteBody(id_, voter_id="ann", choice=1))
assert isinstance(second, models.ProblemDocument), second
assert isinstance(second.standing, models.Standing)
assert (second.status, second.standing.record_id) == (409, vote.record_id)
votes_batch.sync(client=client, body=models.VoteBatchBody([models.VoteBody(id_, voter_id=7, answers=[[0]])]))

elections_close.sync(id_, client=client)
results = votes_results.sync(client=client, election_id=id_, final=True, prefer=WAIT)
assert isinstance(results, models.Results), results
assert (results.preliminary, results.total, results.questions[0].winners) == (False, 2, ["Ada"])
assert isinstance(records_record.sync(id_, client=client), File)

batch = models.AnchorBody(batch_id=str(uuid.uuid4()), merkle_root="ab" * 32, product_count=250)
assert isinstance(anchors_submit.sync(client=client, body=batch), models.AnchorReceived)
anchor = anchors_show.sync(batch.batch_id, client=client)
assert isinstance(anchor, models.AnchorResponse), anchor
assert (anchor.product_count, anchor.callback) == (250, None)
