/** The records that every client writes, and the pairs of clients that cannot exchange one with any registry. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Case } from './contract.ts'

export const SCHEMAS: string = join(import.meta.dirname, 'schemas')

function order(name: string, type: Case['type'], extension: string, referenceName = `customer.${extension}`): Case {
  const text = (file: string): string => readFileSync(join(SCHEMAS, `${file}.${extension}`), 'utf8')
  const value = { total: -42, customer: { name: 'Zoë 🌊' }, labels: { country: 'DE' } }
  return { name, type, schema: text('order'), reference: { name: referenceName, schema: text('customer') }, value }
}

const PROTOBUF = order('protobuf', 'PROTOBUF', 'proto')

export const CASES: readonly Case[] = [
  order('avro', 'AVRO', 'avsc', 'people.Customer'),
  order('json', 'JSON', 'json'),
  { ...PROTOBUF, message: 'Order', value: { ...PROTOBUF.value, lines: [{ sku: 'a-1' }] } },
  { ...PROTOBUF, name: 'protobuf-second', message: 'Refund', value: { reason: 'late' } },
  { ...PROTOBUF, name: 'protobuf-nested', message: 'Order.Line', value: { sku: 'a-1' } },
]

/** Returns the reason why `reader` cannot read this record of `writer`. Each reason concerns the record's bytes, not the registry. */
export function knownLimitation({ type, message }: Case, writer: string, reader: string): string | undefined {
  if (type !== 'PROTOBUF' || writer === reader || reader.startsWith('tidemark')) return undefined
  if (writer === 'kafkajs') return reader === 'http' && message === 'Order' ? undefined : 'kafkajs writes no message indexes'
  if (reader === 'kafkajs' && message !== 'Order') return 'kafkajs reads only the message index 0'
  // The Python client decodes with the application's message class, whatever the indexes select.
  if (message === 'Order.Line' && [writer, reader].includes('confluent-js') && !['http', 'confluent-python'].includes(reader))
    return 'confluent-js does not count map entries'
  return undefined
}
