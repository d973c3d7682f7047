/** The writers and readers of the exchange: other projects' clients, our codecs, and decoding by a node. */
import { equal, match } from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createFileRegistry, type DescMessage, fromBinary } from '@bufbuild/protobuf'
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt'
import { type Tidemark, topic } from '../../../client/index.ts'
import { avro, jsonSchema, protobuf, type SchemaCodec } from '../../../client/schemas/index.ts'
import { Program } from '../kafka-clients/program.ts'
import type { Case, Request, Response } from './contract.ts'

/** A case and the topic whose only record it is. */
export interface Sample extends Case {
  readonly topic: string
}

export interface Participant {
  write?(samples: readonly Sample[]): Promise<void>
  read(samples: readonly Sample[]): Promise<Response[]>
}

export interface Access {
  readonly url: string
  readonly user: string
  readonly password: string
  readonly caFile: string
  readonly descriptorsFile: string
  /** Authenticated as `user`. */
  readonly tm: Tidemark
}

/** Writing and reading use separate processes, so that the reader has no cached schemas. */
export function externalClient(command: readonly string[], { url, user, password, caFile, descriptorsFile, tm }: Access): Participant {
  const environment = [
    ...[`REGISTRY_URL=${url}`, `REGISTRY_USER=${user}`, `REGISTRY_PASSWORD=${password}`, `DESCRIPTORS=${descriptorsFile}`],
    ...['CA_FILE', 'NODE_EXTRA_CA_CERTS', 'SSL_CERT_FILE'].map((name) => `${name}=${caFile}`),
  ]
  const call = async (requests: readonly Request[]): Promise<Response[]> => {
    const program = new Program(['env', '-i', ...environment], ...command)
    await program.write(requests.map((request) => JSON.stringify(request)))
    return (await program.done()).map((line) => JSON.parse(line))
  }
  return {
    async write(samples) {
      const responses = await call([...samples, { ...(samples[0] as Sample), topic: 'forbidden' }])
      for (const [at, sample] of samples.entries()) {
        const { result, error } = responses[at] as Response
        equal(error, undefined, `cannot write ${sample.topic}: ${error}`)
        await tm.producer().send(sample.topic, { value: Buffer.from(result as string, 'base64') })
      }
      match(responses.at(-1)?.error ?? `${user} registered a schema without permission`, /User:.*forbidden-value/)
    },
    async read(samples) {
      const requestOf = async (sample: Sample): Promise<Request> => {
        const bytes = (await firstValue(tm, sample.topic, 'bytes')) as Buffer
        return { ...sample, value: undefined, bytes: bytes.toString('base64') }
      }
      return call(await Promise.all(samples.map(requestOf)))
    },
  }
}

export function ownCodecs(access: Access, protobufForm: 'generated' | 'text'): Participant {
  const generated = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(access.descriptorsFile)))
  const isGenerated = (type: Case['type']): boolean => type === 'PROTOBUF' && protobufForm === 'generated'
  const codecOf = ({ type, schema, reference: { name }, message }: Case): SchemaCodec<object> => {
    const references = [{ name, subject: name, version: 1 }]
    if (isGenerated(type)) return protobuf(generated.getMessage(`shop.${message}`) as DescMessage) as SchemaCodec<object>
    if (type === 'PROTOBUF') return protobuf<object>(schema, { references, message })
    return (type === 'AVRO' ? avro<object> : jsonSchema<object>)(JSON.parse(schema), { references })
  }
  return {
    async write(samples) {
      for (const sample of samples) {
        const { type, reference, value } = sample
        if (!isGenerated(type)) await http(access, `/subjects/${reference.name}/versions`, { schemaType: type, schema: reference.schema })
        await access.tm.producer().send(topic(sample.topic, { value: codecOf(sample) }), { value })
      }
    },
    read: readerOf(async (sample) => {
      const value = await firstValue(access.tm, sample.topic, codecOf(sample))
      return JSON.parse(JSON.stringify(value, (key, item) => (key === '$typeName' ? undefined : item)))
    }),
  }
}

export function httpReader(access: Access): Participant {
  return {
    read: readerOf(
      async (sample) => JSON.parse(await http(access, `/topics/${sample.topic}/records?from=earliest&decode=true`)).records[0].value,
    ),
  }
}

function readerOf(read: (sample: Sample) => Promise<unknown>): Participant['read'] {
  const respond = (sample: Sample): Promise<Response> =>
    read(sample).then(
      (result) => ({ result }),
      (error: unknown) => ({ error: String(error) }),
    )
  return (samples) => Promise.all(samples.map(respond))
}

async function firstValue(tm: Tidemark, name: string, value: 'bytes' | SchemaCodec<object>): Promise<unknown> {
  for await (const message of tm.consumer(topic(name, { value }), { start: 'earliest', end: 'now' })) return message.value
  throw new Error(`${name} is empty`)
}

async function http({ url, user, password }: Access, path: string, body?: object): Promise<string> {
  const headers = { authorization: `Basic ${btoa(`${user}:${password}`)}`, 'content-type': 'application/json' }
  const response = await fetch(url + path, body === undefined ? { headers } : { headers, method: 'POST', body: JSON.stringify(body) })
  const text = await response.text()
  equal(response.status, 200, `${path}: ${text}`)
  return text
}
