// A backend on the client that oapi-codegen generates. Its argument is the gateway's URL.
package main

import (
	"context"
	"log"
	"os"
	"strings"
	"time"

	"backend/psephos"

	"github.com/google/uuid"
)

func ok(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	ok(err)
	return value
}

func check(holds bool, response []byte) {
	if !holds {
		log.Panicf("unexpected response: %s", response)
	}
}

func main() {
	ctx, wait, final := context.Background(), "wait=30", true
	client := must(psephos.NewClientWithResponses(os.Args[1]))

	var id psephos.ElectionId
	ok(id.FromElectionId0(int(time.Now().UnixMicro())))
	options := make([]psephos.ElectionBody_Options_Item, 2)
	ok(options[0].FromOptionBody(psephos.OptionBody{Name: "Ada"}))
	ok(options[1].FromOptionBody(psephos.OptionBody{Name: "Grace"}))
	definition := psephos.ElectionBody{ElectionId: id, Title: "Board", Options: &options}
	election := must(client.ElectionsCreateWithResponse(ctx, &psephos.ElectionsCreateParams{Prefer: &wait}, definition))
	check(election.JSON201 != nil && must(election.JSON201.AsChangedElection()).Title == "Board", election.Body)

	body := psephos.VoteBody{ElectionId: id, VoterId: &psephos.Id{}, Choice: &psephos.Choice{}}
	ok(body.VoterId.FromId0("ann"))
	ok(body.Choice.FromChoice1("Ada"))
	vote := must(client.VotesSubmitWithResponse(ctx, &psephos.VotesSubmitParams{Prefer: &wait}, body))
	check(vote.JSON200 != nil, vote.Body)
	ok(body.Choice.FromChoice0(1))
	second := must(client.VotesSubmitWithResponse(ctx, nil, body))
	conflict := second.ApplicationproblemJSON409
	check(conflict != nil && *conflict.Standing.RecordId == vote.JSON200.RecordId, second.Body)

	must(client.ElectionsCloseWithResponse(ctx, vote.JSON200.ElectionId, nil))
	query := psephos.VotesResultsParams{ElectionId: id, Final: &final, Prefer: &wait}
	results := must(client.VotesResultsWithResponse(ctx, &query))
	tally := results.JSON200
	check(tally != nil && !tally.Preliminary && tally.Questions[0].Winners[0] == "Ada", results.Body)

	batch := psephos.AnchorBody{BatchId: uuid.NewString(), MerkleRoot: strings.Repeat("ab", 32), ProductCount: 250}
	received := must(client.AnchorsSubmitWithResponse(ctx, batch))
	check(received.JSON202 != nil, received.Body)
	anchor := must(client.AnchorsShowWithResponse(ctx, batch.BatchId))
	check(anchor.JSON200 != nil && anchor.JSON200.ProductCount == 250 && anchor.JSON200.Callback == nil, anchor.Body)
}
