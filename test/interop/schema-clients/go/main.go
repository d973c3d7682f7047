// Test program for franz-go's pkg/sr; see ../contract.ts. That package has no formats, so other libraries compile the registry's schemas.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

type request struct {
	Type                   sr.SchemaType
	Schema, Message, Topic string
	Reference              struct{ Name, Schema string }
	Value                  json.RawMessage
	Bytes                  []byte
}

type order struct {
	Total    int               `avro:"total"`
	Customer map[string]any    `avro:"customer"`
	Labels   map[string]string `avro:"labels"`
}

var (
	background = context.Background()
	header     sr.ConfluentHeader
	client     = must(sr.NewClient(sr.URLs(os.Getenv("REGISTRY_URL")), sr.BasicAuth(os.Getenv("REGISTRY_USER"), os.Getenv("REGISTRY_PASSWORD"))))
)

func main() {
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var next request
		check(input.Decode(&next))
		fmt.Printf("%s\n", must(json.Marshal(respond(next))))
	}
}

func respond(r request) (response map[string]any) {
	defer func() {
		if failure := recover(); failure != nil {
			response = map[string]any{"error": fmt.Sprint(failure)}
		}
	}()
	if r.Bytes == nil {
		return map[string]any{"result": serialize(r)}
	}
	return map[string]any{"result": deserialize(r.Bytes)}
}

func serialize(r request) []byte {
	used := must(client.CreateSchema(background, r.Reference.Name, sr.Schema{Type: r.Type, Schema: r.Reference.Schema}))
	references := []sr.SchemaReference{{Name: r.Reference.Name, Subject: used.Subject, Version: used.Version}}
	created := must(client.CreateSchema(background, r.Topic+"-value", sr.Schema{Type: r.Type, Schema: r.Schema, References: references}))
	var indexes []int
	payload := []byte(r.Value)
	switch r.Type {
	case sr.TypeAvro:
		var value order
		check(json.Unmarshal(r.Value, &value))
		payload = must(avro.Marshal(avroSchema(created.Schema), value))
	case sr.TypeProtobuf:
		descriptor := protoFile(created.Schema).FindDescriptorByName(protoreflect.FullName("shop." + r.Message))
		message := dynamicpb.NewMessage(descriptor.(protoreflect.MessageDescriptor))
		check(protojson.Unmarshal(r.Value, message))
		payload = must(proto.Marshal(message))
		for ; descriptor.Parent() != nil; descriptor = descriptor.Parent() {
			indexes = append([]int{descriptor.Index()}, indexes...)
		}
	}
	return append(must(header.AppendEncode(nil, created.ID, indexes)), payload...)
}

func deserialize(bytes []byte) any {
	id, payload, err := header.DecodeID(bytes)
	check(err)
	schema := must(client.SchemaByID(background, id))
	switch schema.Type {
	case sr.TypeAvro:
		var value any
		check(avro.Unmarshal(avroSchema(schema), payload, &value))
		return value
	case sr.TypeProtobuf:
		indexes, rest, err := header.DecodeIndex(payload, 100)
		check(err)
		descriptor := protoFile(schema).Messages().Get(indexes[0])
		for _, index := range indexes[1:] {
			descriptor = descriptor.Messages().Get(index)
		}
		message := dynamicpb.NewMessage(descriptor)
		check(proto.Unmarshal(rest, message))
		payload = must(protojson.Marshal(message))
	}
	return json.RawMessage(payload)
}

func referencedTexts(schema sr.Schema) map[string]string {
	texts := map[string]string{}
	for _, reference := range schema.References {
		texts[reference.Name] = must(client.SchemaByVersion(background, reference.Subject, reference.Version)).Schema.Schema
	}
	return texts
}

func avroSchema(schema sr.Schema) avro.Schema {
	var names avro.SchemaCache
	for _, text := range referencedTexts(schema) {
		must(avro.ParseWithCache(text, "", &names))
	}
	return must(avro.ParseWithCache(schema.Schema, "", &names))
}

func protoFile(schema sr.Schema) linker.File {
	texts := referencedTexts(schema)
	texts["root.proto"] = schema.Schema
	compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(texts)}}
	return must(compiler.Compile(background, "root.proto"))[0]
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
