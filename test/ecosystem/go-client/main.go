// Reads values from a gateway and saves them unchanged. openapi-go-client.test.ts generates the
// client and runs this program, with the gateway's URL as its argument.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
)

func main() {
	ctx := context.Background()
	client := must(NewClientWithResponses(os.Args[1]))

	read := must(client.StoreServiceReadWithResponse(ctx, StoreServiceReadJSONRequestBody{}))
	values := *read.JSON200
	saved := must(client.StoreServiceSaveWithResponse(ctx, StoreServiceSaveJSONRequestBody{Values: values}))
	if saved.StatusCode() != 204 {
		log.Fatalf("save: %s", saved.Body)
	}

	// These lines compile only if enums have a type, and the members of unions have names.
	var color Color = values.Color
	var card PaymentCard = must(values.Payments[0].AsPaymentCard())
	fmt.Printf("%s %s %.2f\n", color, card.Kind, card.Amount)

	query := StoreServiceFindGetParams{Price: card.Amount, Since: values.Date, Id: values.Int64}
	refused := must(client.StoreServiceFindGetWithResponse(ctx, &query)).JSONDefault
	fmt.Printf("%s %.2f\n", refused.Code, refused.Details.Limit)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
