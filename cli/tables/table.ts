/** `tidemark table …`: read and write a compacted topic as a key-value table. */
import type { Command } from 'commander'
import type { Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isJson } from '../../protocol/json/json-check.ts'
import { textInput } from '../../protocol/json/record-input.ts'
import { FILE_ENCODING } from '../records/text-input.ts'
import {
  type DecodeFlags,
  type EncodeFlags,
  encodeOne,
  encoderOf,
  recordDecoderOf,
  withDecodeOptions,
  withEncodeOptions,
} from '../schemas/schema-options.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { collect, headersOf, sizeOf } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note } from '../terminal/output.ts'
import { keyOf, type KeyFlags, readValue, type ValueFlags } from './table-input.ts'
import { printEntries, printEntry } from './table-output.ts'

interface SetFlags extends KeyFlags, ValueFlags, EncodeFlags {
  readonly header?: readonly string[]
}

interface GetFlags extends KeyFlags, DecodeFlags {
  readonly raw?: boolean
}

interface ListFlags extends DecodeFlags {
  readonly filter?: readonly string[]
  readonly maxBytes: string
}

const OPAQUE = { form: 'bytes' } as const

const KEY_BASE64 = ['--key-base64', 'the key argument is base64'] as const

export function addTable(program: Command): void {
  const table = program.command('table').description('read and write a compacted topic as a key-value table')
  withDecodeOptions(table.command('get <topic> <key>'))
    .description(`print the value of a key; exits with status ${EXIT.notFound} if the key does not exist`)
    .option(...KEY_BASE64)
    .option('--raw', 'do not add a final newline to a text value')
    .action((topic: string, key: string, flags: GetFlags, command: Command) => get(topic, key, flags, command.optsWithGlobals()))
  withEncodeOptions(table.command('set <topic> <key> [value]'))
    .description('set the value of a key; a missing topic is created as a compacted topic')
    .option('-f, --file <path>', 'use the content of this file as the value (- is standard input)')
    .option(...FILE_ENCODING)
    .option(...KEY_BASE64)
    .option('--value-base64', 'the value argument is base64')
    .option('-H, --header <name=value>', 'a record header; may be repeated', collect)
    .action((topic: string, key: string, value: string | undefined, flags: SetFlags, command: Command) =>
      set(topic, keyOf(key, flags), value, flags, command.optsWithGlobals()),
    )
  table
    .command('delete <topic> <key>')
    .description('delete a key; succeeds if the key does not exist')
    .option(...KEY_BASE64)
    .action((topic: string, key: string, flags: KeyFlags, command: Command) => remove(topic, keyOf(key, flags), command.optsWithGlobals()))
  withDecodeOptions(table.command('list <topic>'))
    .description('list the keys and their values, sorted by key')
    .option('--filter <condition>', "list only keys whose latest record matches, such as 'key=eu.*'; may be repeated", collect)
    .option('--max-bytes <size>', 'memory limit for the table', '256MiB')
    .action((topic: string, flags: ListFlags, command: Command) => list(topic, flags, command.optsWithGlobals()))
}

function get(topic: string, text: string, flags: GetFlags, options: GlobalOptions): Promise<void> {
  const key = keyOf(text, flags)
  if (flags.raw && options.output !== 'table') throw new TidemarkError('USAGE', `--raw and --output ${options.output} cannot be combined`)
  return withClient(options, async (tm) => {
    const value = (await tm.table(topic, { keys: [key] })).get(key)
    const decoder = await recordDecoderOf(tm, flags)
    if (value !== undefined)
      return printEntry(key, value, options.output, flags.raw === true, await decoder?.fieldsOf({ topic, key, value }, options.output))
    note(`error: table ${topic} has no key ${JSON.stringify(text)}`)
    process.exitCode = EXIT.notFound
  })
}

/** Reads the key first, because the new record must supersede those that the key has in other partitions. */
async function set(topic: string, key: Buffer, text: string | undefined, flags: SetFlags, options: GlobalOptions): Promise<void> {
  const headers = headersOf(flags.header ?? [])
  const value = await readValue(text, flags)
  await withClient(options, async (tm) => {
    await ensureCompacted(tm, topic)
    const table = await tm.table(topic, { keys: [key] })
    const previous = table.get(key)
    // A table compares keys as bytes, and an encoded key would change with each version of its schema.
    const valueInput = flags.valueBase64 ? OPAQUE : textInput(flags.message)
    const encoded = await encodeOne(tm, topic, { key, keyInput: OPAQUE, value, valueInput }, flags)
    await table.set(key, encoded.value as Buffer, { headers })
    if (previous !== undefined && isJson(previous) && !isJson(value))
      note(
        'warning: the previous value was JSON, but the new one is not, so tables with a JSON codec cannot read this key; check the shell quoting, or use --file',
      )
  })
}

function remove(topic: string, key: Buffer, options: GlobalOptions): Promise<void> {
  return withClient(options, async (tm) => {
    const remedy = 'write the tombstone with `tidemark produce --tombstone`'
    if (key[0] !== 0) await (await encoderOf(tm, topic, {}))?.checkPlain('table delete', ['key'], remedy)
    await (await tm.table(topic, { keys: [key] })).delete(key)
  })
}

function list(topic: string, { filter, maxBytes, ...flags }: ListFlags, options: GlobalOptions): Promise<void> {
  const tableOptions = { filter, maxBytes: sizeOf(maxBytes, '--max-bytes') }
  return withClient(options, async (tm) => {
    const table = await tm.table(topic, tableOptions).catch((error: unknown) => {
      if (!TidemarkError.is(error) || error.code !== 'TABLE_TOO_LARGE') throw error
      throw new TidemarkError(error.code, error.message.replace('maxBytes', '--max-bytes'), { cause: error })
    })
    // Stop the updates, so that the contents do not change while they are printed.
    await table.close()
    const decoder = await recordDecoderOf(tm, flags)
    await printEntries(table, options.output, decoder && ((key, value) => decoder.fieldsOf({ topic, key, value }, options.output)))
  })
}

/** Creates the topic if it is missing. Throws `TOPIC_NOT_COMPACTED` if it exists with another cleanup policy. */
async function ensureCompacted({ admin }: Tidemark, topic: string): Promise<void> {
  const { checkCompacted } = await import('../../client/table/compacted-topic.ts')
  try {
    await checkCompacted(admin, topic)
    return
  } catch (error) {
    if (!TidemarkError.is(error) || error.code !== 'UNKNOWN_TOPIC') throw error
  }
  try {
    await admin.createTopic(topic, { configs: { 'cleanup.policy': 'compact' } })
    note(`created topic ${topic} with cleanup.policy=compact`)
  } catch (error) {
    if (!TidemarkError.is(error) || error.code !== 'TOPIC_ALREADY_EXISTS') throw error
    await checkCompacted(admin, topic)
  }
}
