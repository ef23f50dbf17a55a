"""A factory's task that anchors each batch of products, with Celery. From a checkout, beside a Redis server:

    pip install ./client 'celery[redis]'
    export GATEWAYS=http://127.0.0.1:8000 CELERY_BROKER_URL=redis://127.0.0.1 RECEIPTS=receipts
    celery --workdir examples --app factory_tasks worker --concurrency 4

Your program then calls `anchor_batch.delay(batch_id, merkle_root, product_count)`; `psephos merkle build` makes a root.
GATEWAYS has URLs with commas between them. If they ask for a key, API_KEY needs the scopes `anchor` and `read`.
"""

import json
import os
from pathlib import Path
from uuid import UUID

from celery import Celery

from psephos_client import Client, NotFound, OutcomeUnknown

ALGORITHM = "rfc6962-sha256"
RECEIPTS = Path(os.environ["RECEIPTS"])

app = Celery("factory")
psephos = Client(os.environ["GATEWAYS"].split(","), api_key=os.environ.get("API_KEY"))  # made before the workers fork


# The broker keeps the task until it has ended, even if its worker is killed. Running it twice anchors once.
# It is retried for about a day, also after `NotFound`: behind a load balancer, the next gateway may be a block behind.
# Any other `Refused` fails the task, as when the batch is anchored with another root.
@app.task(
    acks_late=True,
    reject_on_worker_lost=True,
    autoretry_for=[OutcomeUnknown, NotFound],
    retry_backoff=True,
    max_retries=300,
)
def anchor_batch(batch_id: str, merkle_root: str, product_count: int) -> None:
    """Anchor a batch, and keep its receipt."""
    psephos.anchor(batch_id, merkle_root, product_count, ALGORITHM, wait=True)
    receipt = psephos.get_anchor_receipt(batch_id)
    RECEIPTS.mkdir(exist_ok=True)
    (RECEIPTS / f"{UUID(batch_id)}.json").write_text(json.dumps(receipt))
