/** Test program for the registry client of kafkajs; see ../contract.ts. */
import { SchemaRegistry } from '@kafkajs/confluent-schema-registry'
import { serve } from './serve.mjs'

const { REGISTRY_URL: host, REGISTRY_USER: username, REGISTRY_PASSWORD: password } = process.env

// This client selects a message by an option, which it also applies when it registers a reference.
const registryOf = (messageName) => new SchemaRegistry({ host, auth: { username, password } }, { PROTOBUF: { messageName } })

await serve(
  async ({ type, schema, reference, message, topic, value }) => {
    await registryOf().register({ type, schema: reference.schema }, { subject: reference.name })
    const references = [{ name: reference.name, subject: reference.name, version: 1 }]
    const registry = registryOf(message)
    const { id } = await registry.register({ type, schema, references }, { subject: `${topic}-value` })
    return registry.encode(id, value)
  },
  ({ message }, bytes) => registryOf(message).decode(bytes),
)
