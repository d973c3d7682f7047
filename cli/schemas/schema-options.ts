/** The options of the commands that write or print keys and values. */
import type { Command } from 'commander'
import type { Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { RecordContent } from '../../protocol/json/record-input.ts'
import type { RecordDecoder } from '../records/consume-decode.ts'
import type { TopicEncoder } from './topic-encoder.ts'

export interface EncodeFlags {
  readonly encode?: boolean
  readonly message?: string
  readonly registry?: string
}

export interface DecodeFlags {
  readonly decode?: boolean
  readonly registry?: string
}

const REGISTRY = ['--registry <url>', 'use this external schema registry'] as const

export function withEncodeOptions(command: Command): Command {
  return command
    .option('--encode', "encode JSON with the topic's schema, even if its newest record has none")
    .option('--no-encode', 'write keys and values unchanged, even if the topic has a schema')
    .option('--message <name>', 'the Protobuf message of the value (default: the first of the schema)')
    .option(...REGISTRY)
}

export function withDecodeOptions(command: Command): Command {
  return command.option('--decode', 'convert Avro, Protobuf and JSON Schema records to JSON').option(...REGISTRY)
}

/** Returns undefined if records are written unchanged. */
export async function encoderOf(tm: Tidemark, topic: string, flags: EncodeFlags): Promise<TopicEncoder | undefined> {
  const { encode, message, registry } = flags
  if (encode === false) {
    if ((message ?? registry) !== undefined) throw new TidemarkError('USAGE', '--no-encode cannot be combined with --message or --registry')
    return undefined
  }
  return (await import('./topic-encoder.ts')).TopicEncoder.open(tm, topic, flags)
}

export async function encodeOne(
  tm: Tidemark,
  topic: string,
  record: RecordContent,
  flags: EncodeFlags,
): Promise<{ key: Buffer | null; value: Buffer | null }> {
  const { records = [], refusal } = (await (await encoderOf(tm, topic, flags))?.encode([record])) ?? {}
  if (refusal !== undefined) throw refusal
  const { key = null, value } = records[0] ?? record
  return { key, value }
}

export async function recordDecoderOf(tm: Tidemark, { decode, registry }: DecodeFlags): Promise<RecordDecoder | undefined> {
  if (!decode && registry !== undefined) throw new TidemarkError('USAGE', '--registry needs --decode')
  if (!decode) return undefined
  return new (await import('../records/consume-decode.ts')).RecordDecoder(tm, { registry, conditions: [], printsDecoded: true })
}
