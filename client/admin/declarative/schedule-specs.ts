/** Reads the `schedules` section of a configuration. */
import { isUint8Array } from 'node:util/types'
import type { HeaderEntry } from '../../../protocol/records/batch-builder.ts'
import { scheduleNameProblem } from '../../../protocol/naming/names.ts'
import { thrownMessage } from '../../../runtime/identity.ts'
import { usesContext } from '../../serialization.ts'
import { type Codec, type CodecContext, json } from '../../topic.ts'
import type { Field } from './field.ts'
import { isCodec } from './topic-specs.ts'

/** An undefined field keeps the value of an existing schedule. */
export interface DesiredSchedule {
  readonly field: Field
  readonly name: string
  readonly topic: string
  readonly cron: string
  readonly zone: string | undefined
  readonly key: Buffer | null | undefined
  readonly value: Buffer | null | undefined
  /** Computes the headers from those of the existing schedule. */
  readonly headers: (current: readonly HeaderEntry[]) => readonly HeaderEntry[]
  /** Whether the configuration determines the header. */
  readonly hasHeader: (name: string) => boolean
  readonly partition: number | null | undefined
  readonly paused: boolean | undefined
}

const FIELDS = ['cron', 'zone', 'to', 'key', 'value', 'headers', 'encoding', 'partition', 'paused']
const SYNONYMS = { topic: 'to', timezone: 'zone', timeZone: 'zone', schedule: 'cron' }

/** Planning changes nothing, so a schema codec only looks up its schema. Without `client`, its values are not checked. */
export async function readSchedules(section: Field, client: object | undefined): Promise<DesiredSchedule[]> {
  const schedules: DesiredSchedule[] = []
  for (const [name, field] of section.entries()) {
    const problem = scheduleNameProblem(name)
    if (problem !== undefined) field.fail(`invalid schedule name: ${problem}`)
    if (!field.hasFields(FIELDS, SYNONYMS)) continue
    const to = field.get('to').required()
    const topic = to.topic()
    const cron = field.get('cron').required().text()
    const isBase64 = field.get('encoding').choice(['base64']) !== undefined
    const contextOf = (part: 'key' | 'value') => (client && topic !== undefined ? { client, topic, part, isReadOnly: true } : undefined)
    const settings = {
      zone: field.get('zone').nullable('UTC', (zone) => (zone.value === '' ? 'UTC' : zone.text())),
      key: await contentOf(field.get('key'), isBase64, to.get('key').value, contextOf('key')),
      value: await contentOf(field.get('value').required(), isBase64, to.get('value').value, contextOf('value')),
      headers: headersOf(field.get('headers'), isBase64),
      hasHeader: (header: string) => Array.isArray(field.get('headers').value) || field.get('headers').get(header).isSet,
      partition: field.get('partition').nullable(null, (partition) => partition.count(0)),
      paused: field.get('paused').boolean(),
    }
    if (topic !== undefined && cron !== undefined) schedules.push({ field, name, topic, cron, ...settings })
  }
  return schedules
}

async function contentOf(field: Field, isBase64: boolean, given: unknown, context?: CodecContext): Promise<Buffer | null | undefined> {
  const { value } = field
  if (value === undefined || value === null) return value
  if (isBase64) return bytesOf(field, true)
  try {
    const codec = isCodec(given) ? (given as Codec<unknown>) : json({ lossless: true })
    if (usesContext(codec)) return context && Buffer.from(await codec.encode(value, context))
    if (codec !== given && typeof value === 'string') return bytesOf(field, false)
    if (codec !== given && isUint8Array(value)) return Buffer.from(value)
    return Buffer.from(await codec.encode(value))
  } catch (error) {
    return field.fail(`cannot be encoded: ${thrownMessage(error)}`)
  }
}

function bytesOf(field: Field, isBase64: boolean): Buffer | null | undefined {
  const text = field.nullable(null, () => field.text())
  if (typeof text !== 'string') return text
  const bytes = Buffer.from(text, isBase64 ? 'base64' : 'utf8')
  return !isBase64 || bytes.toString('base64') === text ? bytes : field.fail('expected base64 with padding')
}

function headersOf(field: Field, isBase64: boolean): DesiredSchedule['headers'] {
  if (Array.isArray(field.value)) {
    const all = field.items().flatMap((pair): HeaderEntry[] => {
      if (!Array.isArray(pair.value) || pair.value.length !== 2) return pair.fail('expected a pair: [name, value]') ?? []
      return [[pair.get(0).text() ?? '', bytesOf(pair.get(1), isBase64) ?? null]]
    })
    return () => all
  }
  const named = new Map(field.entries().map(([name, value]) => [name, bytesOf(value, isBase64) ?? null]))
  return (current) => [...current.filter(([name]) => !named.has(name)), ...[...named].filter(([, value]) => value !== null)]
}
