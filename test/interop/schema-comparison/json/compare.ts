/** Compares schema acceptance, validation and compatibility with Python's jsonschema, in drafts 4 to 2020-12. */
import { parseLossless, stringifyLossless } from '../../../../client/lossless-json.ts'
import { jsonSerializer } from '../../../../client/schemas/json-schema.ts'
import { isJsonObject, type JsonObject, parseExact } from '../../../../schemas/exact-json.ts'
import type { SchemaSource } from '../../../../schemas/format.ts'
import { jsonFormat } from '../../../../schemas/json/format.ts'
import type { Comparison, Report } from '../contract.ts'
import { generateCase } from './generator.ts'
import { comparePattern } from './patterns.ts'
import { attempt, type Peers, startPeers, type Verdicts } from './peers.ts'

interface Case {
  readonly seed: number
  readonly values: readonly string[]
  readonly peers: Peers
  readonly report: Report
}

/** A known difference. It explains a result only if the peer gives that result once the schema spells out the difference. */
interface Deviation {
  readonly reason: string
  readonly rewrite?: (schema: JsonObject, document: string) => JsonObject
  readonly parse?: (text: string) => unknown
}

const conjoin = (schema: JsonObject, part: object): JsonObject => ({ ...schema, allOf: [schema.allOf ?? [], part].flat() })
const respelled = (text: string): string => JSON.stringify(parseExact(text))

const INTEGERS: Deviation = { reason: '1.0 is an integer in draft 4' }
const ON_WRITE: readonly Deviation[] = [
  INTEGERS,
  { reason: 'keywords beside a $ref apply', rewrite: ({ $ref, ...rest }) => ($ref === undefined ? rest : conjoin(rest, { $ref })) },
  {
    reason: 'keywords of other drafts apply',
    rewrite(schema, document) {
      if ('const' in schema && document.includes('draft-04')) return conjoin(schema, { enum: [schema.const] })
      return 'dependencies' in schema && document.includes('draft/') ? conjoin(schema, { dependentRequired: schema.dependencies }) : schema
    },
  },
]
const ON_READ: readonly Deviation[] = [
  ...ON_WRITE,
  {
    reason: 'a consumer honors nullable',
    rewrite: (schema) => (schema.nullable && schema.type ? { ...schema, type: [...new Set([schema.type, 'null'].flat())] } : schema),
  },
  { reason: 'a consumer accepts what is valid at double precision', parse: JSON.parse },
]

/** Maps a schema to its form after the next deviation. */
const rewritten = new WeakMap<SchemaSource, SchemaSource>()

export const compare: Comparison = async (seeds, report) => {
  const peers = await startPeers()
  try {
    for (const seed of seeds) {
      const { versions, values } = generateCase(seed)
      const one = { seed, values, peers, report }
      const accepted: [SchemaSource, readonly boolean[]][] = []
      for (const source of versions) {
        const verdicts = await compareAcceptance(one, source)
        if (verdicts === undefined) continue
        accepted.push([source, verdicts])
        await compareValues(one, source, verdicts)
      }
      for (const reader of accepted) for (const writer of accepted) if (reader !== writer) await compareEvolution(one, reader, writer)
      await comparePattern(seed, peers, report)
    }
  } finally {
    peers.close()
  }
}

/** Returns the peer's verdicts if both accept the schema. */
async function compareAcceptance({ seed, values, peers, report }: Case, source: SchemaSource): Promise<Verdicts> {
  const verdicts = await peers.validate(source, values)
  const isAccepted = attempt(() => jsonFormat.prepare(source)) !== undefined
  if (isAccepted === (verdicts !== undefined)) report.agree(isAccepted ? 'schema accepted' : 'schema refused')
  else if (isAccepted && (await isValidExceptForUnusedPattern(peers, source))) report.known('an unused pattern is not checked')
  else if (isAccepted && (await isValidInNewestDraft(peers, source))) report.known('a document is valid only in the newest draft')
  else report.differ(seed, `only ${isAccepted ? 'tidemark' : 'jsonschema'} accepts ${describe(source)}`)
  return isAccepted ? verdicts : undefined
}

/** The generator's only unused subschema is the part, if the root does not reference it. */
async function isValidExceptForUnusedPattern(peers: Peers, source: SchemaSource): Promise<boolean> {
  const repaired = mapDocuments(source, (text) => text.replaceAll('"pattern":"("', '"pattern":""'))
  return !/"\$ref":"[^"]*(part|x~1y)/.test(source.text) && (await peers.validate(repaired, [])) !== undefined
}

async function isValidInNewestDraft(peers: Peers, source: SchemaSource): Promise<boolean> {
  const metaSchemas = /https?:\/\/json-schema[^"]*/g
  const newest = describe(source).match(metaSchemas)?.sort().at(-1)
  if (newest === undefined || source.dependencies.length === 0) return false
  const relabeled = mapDocuments(source, (text) => text.replace(metaSchemas, newest))
  return (await peers.validate(relabeled, [])) !== undefined
}

async function compareValues({ seed, values, peers, report }: Case, source: SchemaSource, verdicts: readonly boolean[]): Promise<void> {
  const codec = await jsonSerializer(source)
  const [encode, decode, read] = [jsonFormat.jsonEncoder(source), jsonFormat.jsonDecoder(source), codec.decoderOf(source)]
  for (const [at, text] of values.entries()) {
    const encoded = attempt(() => encode?.(decode(Buffer.from(text))).toString())
    const written = attempt(() => codec.encode(parseLossless(text), Buffer.alloc(0)).toString())
    const consumed = attempt(() => stringifyLossless(read(Buffer.from(text), 0)))
    const subject = `${text} with ${describe(source)}`
    if (written !== encoded || (written ?? text) !== text || ((consumed ?? written) !== undefined && consumed !== respelled(text)))
      return report.differ(seed, `encoded as ${encoded}, written as ${written} and read as ${consumed}: ${subject}`)
    for (const [action, result, deviations] of [['write', written, ON_WRITE] as const, ['read', consumed, ON_READ] as const]) {
      const isValid = result !== undefined
      const outcome = `${action} ${isValid ? 'accepted' : 'refused'}`
      const reason = isValid === verdicts[at] ? undefined : await explain(peers, source, text, isValid, deviations)
      if (isValid === verdicts[at]) report.agree(outcome)
      else if (reason !== undefined) report.known(reason)
      else return report.differ(seed, `${outcome}: ${subject}`)
    }
  }
}

/** Applies one more deviation at a time, and returns the one with which the peer agrees. */
async function explain(peers: Peers, source: SchemaSource, text: string, isValid: boolean, deviations: readonly Deviation[]) {
  let current = source
  for (const { reason, rewrite, parse = parseExact } of deviations) {
    const change = (document: string) => JSON.stringify(mapObjects(parse(document), (each) => rewrite?.(each, document) ?? each))
    const next = rewritten.get(current) ?? mapDocuments(current, change)
    rewritten.set(current, next)
    current = next
    if ((await peers.validate(current, [JSON.stringify(parse(text))]))?.[0] === isValid) return reason
  }
  return undefined
}

type Version = readonly [SchemaSource, readonly boolean[]]

async function compareEvolution({ seed, values, peers, report }: Case, [reader, read]: Version, [writer, written]: Version): Promise<void> {
  const lost = values.filter((_, at) => written[at] && !read[at])
  if (jsonFormat.incompatibilities(reader, writer).length > 0) {
    if (lost.length > 0) report.agree('incompatible')
    else report.known('a change is refused without a counterexample among the generated values')
  } else if (lost.length === 0) report.agree('compatible')
  else {
    const [isRead, isWritten] = [await peers.validate(reader, lost.map(respelled)), await peers.validate(writer, lost.map(respelled))]
    const example = lost.find((_, at) => isWritten?.[at] && !isRead?.[at])
    if (example === undefined) report.known(INTEGERS.reason)
    else report.differ(seed, `compatible, but ${example} of ${describe(writer)} is refused by ${describe(reader)}`)
  }
}

function mapObjects(json: unknown, change: (object: JsonObject) => JsonObject): unknown {
  if (Array.isArray(json)) return json.map((item) => mapObjects(item, change))
  return isJsonObject(json) ? change(Object.fromEntries(Object.entries(json).map(([key, each]) => [key, mapObjects(each, change)]))) : json
}

function mapDocuments({ type, text, dependencies }: SchemaSource, change: (text: string) => string): SchemaSource {
  return { type, text: change(text), dependencies: dependencies.map((each) => ({ ...each, text: change(each.text) })) }
}

function describe(source: SchemaSource): string {
  return [source, ...source.dependencies].map(({ text }) => text).join(' and ')
}
