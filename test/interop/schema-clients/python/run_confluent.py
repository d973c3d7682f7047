"""Test program for the serializers of confluent-kafka; see ../contract.ts."""
import base64
import json
import os
import sys

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

client = SchemaRegistryClient({
    'url': os.environ['REGISTRY_URL'],
    'basic.auth.user.info': f"{os.environ['REGISTRY_USER']}:{os.environ['REGISTRY_PASSWORD']}",
    'ssl.ca.location': os.environ['CA_FILE'],
})
pool = descriptor_pool.Default()
with open(os.environ['DESCRIPTORS'], 'rb') as descriptors:
    for file in descriptor_pb2.FileDescriptorSet.FromString(descriptors.read()).file:
        pool.Add(file)


def message_class(request):
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(f"shop.{request['message']}"))


def serialize(request, context):
    kind, name, value = request['type'], request['reference']['name'], request['value']
    if kind == 'PROTOBUF':
        message = message_class(request)
        return ProtobufSerializer(message, client)(json_format.ParseDict(value, message()), context)
    client.register_schema(name, Schema(request['reference']['schema'], kind))
    schema = Schema(request['schema'], kind, [SchemaReference(name, name, 1)])
    serializer = AvroSerializer(client, schema) if kind == 'AVRO' else JSONSerializer(schema, client)
    return serializer(value, context)


def deserialize(request, context):
    data = base64.b64decode(request['bytes'])
    if request['type'] == 'AVRO':
        return AvroDeserializer(client)(data, context)
    if request['type'] == 'JSON':
        return JSONDeserializer(None, schema_registry_client=client)(data, context)
    return json_format.MessageToDict(ProtobufDeserializer(message_class(request), schema_registry_client=client)(data, context))


for line in sys.stdin.buffer:
    request = json.loads(line)
    context = SerializationContext(request['topic'], MessageField.VALUE)
    try:
        result = deserialize(request, context) if 'bytes' in request else base64.b64encode(serialize(request, context)).decode()
        print(json.dumps({'result': result}))
    except Exception as error:
        print(json.dumps({'error': f'{type(error).__name__}: {error}'}))
