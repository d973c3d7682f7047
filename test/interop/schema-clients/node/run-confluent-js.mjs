/** Test program for Confluent's JavaScript client; see ../contract.ts. */
import { readFileSync } from 'node:fs'
import { createFileRegistry, fromBinary, fromJson, toJson } from '@bufbuild/protobuf'
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt'
import confluent from '@confluentinc/schemaregistry'
import { serve } from './serve.mjs'

const { REGISTRY_URL, REGISTRY_USER, REGISTRY_PASSWORD, DESCRIPTORS } = process.env
const { VALUE } = confluent.SerdeType
const SERIALIZERS = { AVRO: confluent.AvroSerializer, JSON: confluent.JsonSerializer }
const DESERIALIZERS = { AVRO: confluent.AvroDeserializer, JSON: confluent.JsonDeserializer, PROTOBUF: confluent.ProtobufDeserializer }

const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(DESCRIPTORS)))
const client = new confluent.SchemaRegistryClient({
  baseURLs: [REGISTRY_URL],
  basicAuthCredentials: { credentialsSource: 'USER_INFO', userInfo: `${REGISTRY_USER}:${REGISTRY_PASSWORD}` },
})

await serve(
  async ({ type, schema, reference, message, topic, value }) => {
    if (type === 'PROTOBUF') {
      const serializer = new confluent.ProtobufSerializer(client, VALUE, { autoRegisterSchemas: true, registry })
      return serializer.serialize(topic, fromJson(registry.getMessage(`shop.${message}`), value))
    }
    await client.register(reference.name, { schemaType: type, schema: reference.schema })
    const references = [{ name: reference.name, subject: reference.name, version: 1 }]
    await client.register(`${topic}-value`, { schemaType: type, schema, references })
    return new SERIALIZERS[type](client, VALUE, { useLatestVersion: true, validate: true }).serialize(topic, value)
  },
  async ({ type, topic }, bytes) => {
    const value = await new DESERIALIZERS[type](client, VALUE, { validate: true }).deserialize(topic, bytes)
    return type === 'PROTOBUF' ? toJson(registry.getMessage(value.$typeName), value) : value
  },
)
