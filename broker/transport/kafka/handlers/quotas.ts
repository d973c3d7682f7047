/** DescribeClientQuotas and AlterClientQuotas. Kafka represents a default quota as an entity with a null name. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { QuotaDescription } from '../../../../protocol/gen/tidemark/v1/quotas.ts'
import { alterQuotas, describeQuotas, type QuotaChange, type QuotaSubject } from '../../../access/operations/quotas.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { ALTER_CLIENT_QUOTAS, DESCRIBE_CLIENT_QUOTAS } from '../schemas/quotas.ts'

type Filter = Message<typeof DESCRIBE_CLIENT_QUOTAS.request>
type Described = Draft<typeof DESCRIBE_CLIENT_QUOTAS.response>
type Altered = Draft<typeof ALTER_CLIENT_QUOTAS.response>
type Entity = Message<typeof ALTER_CLIENT_QUOTAS.request>['entries'][number]['entity']

const TYPES = ['user', 'client-id'] as const
const FIELDS = { user: 'user', 'client-id': 'clientId' } as const

const MATCH_EXACT = 0
const MATCH_DEFAULT = 1
const MATCH_ANY = 2

export async function handleDescribeClientQuotas({ broker, context }: KafkaCall, filter: Filter): Promise<Described> {
  try {
    const matches = matcherFor(filter)
    const { quotas } = await describeQuotas(context, broker, {})
    return { ...errorFieldsOf(undefined), entries: quotas.filter(matches).map(entryOf) }
  } catch (error) {
    return { ...errorFieldsOf(TidemarkError.from(error)), entries: null }
  }
}

function matcherFor({ components, strict }: Filter): (subject: QuotaSubject) => boolean {
  checkDistinct(components.map(({ entityType }) => entityType))
  const tests = components.map(({ entityType, matchType, match }) => {
    if (![MATCH_EXACT, MATCH_DEFAULT, MATCH_ANY].includes(matchType))
      throw new TidemarkError('INVALID_REQUEST', `unknown quota match type ${matchType}`)
    const name = matchType === MATCH_DEFAULT ? '' : match
    return (subject: QuotaSubject): boolean => {
      // Kafka's IP quotas are not supported, so other entity types match nothing.
      const given = isKnownType(entityType) ? subject[FIELDS[entityType]] : undefined
      return given !== undefined && (matchType === MATCH_ANY || given === name)
    }
  })
  return (subject) => {
    const namedCount = TYPES.filter((type) => subject[FIELDS[type]] !== undefined).length
    return tests.every((test) => test(subject)) && (!strict || namedCount === components.length)
  }
}

function entryOf({ limits, ...subject }: QuotaDescription): NonNullable<Described['entries']>[number] {
  return {
    entity: TYPES.flatMap((entityType) => {
      const name = subject[FIELDS[entityType]]
      return name === undefined ? [] : [{ entityType, entityName: name === '' ? null : name }]
    }),
    values: Object.entries(limits).map(([key, value]) => ({ key, value })),
  }
}

export async function handleAlterClientQuotas(
  { broker, context }: KafkaCall,
  { entries, validateOnly }: Message<typeof ALTER_CLIENT_QUOTAS.request>,
): Promise<Altered> {
  const requested = entries.map(({ entity, ops }): QuotaChange | TidemarkError => {
    try {
      const set = Object.fromEntries(ops.flatMap(({ key, value, remove }) => (remove ? [] : [[key, value]])))
      return { ...subjectOf(entity), set, reset: ops.flatMap(({ key, remove }) => (remove ? [key] : [])) }
    } catch (error) {
      return TidemarkError.from(error)
    }
  })
  const changes = requested.flatMap((one) => (one instanceof TidemarkError ? [] : [one]))
  const { quotas } = await alterQuotas(context, broker, { quotas: changes, validateOnly }).catch((error: unknown) => ({
    quotas: changes.map(() => ({ error: TidemarkError.from(error) })),
  }))
  const outcomes = quotas.values()
  return {
    entries: entries.map(({ entity }, at) => {
      const parsed = requested[at]
      return { ...errorFieldsOf(parsed instanceof TidemarkError ? parsed : outcomes.next().value?.error), entity }
    }),
  }
}

function subjectOf(entity: Entity): QuotaSubject {
  checkDistinct(entity.map(({ entityType }) => entityType))
  const names = new Map(entity.map(({ entityType, entityName }) => [entityType, entityName ?? '']))
  const unknown = [...names.keys()].find((type) => !isKnownType(type))
  if (unknown !== undefined)
    throw new TidemarkError(
      'INVALID_REQUEST',
      `unsupported quota entity type ${JSON.stringify(unknown.slice(0, 80))}: expected user or client-id`,
    )
  return { user: names.get('user'), clientId: names.get('client-id') }
}

function checkDistinct(types: readonly string[]): void {
  if (new Set(types).size < types.length) throw new TidemarkError('INVALID_REQUEST', 'a quota entity type must not appear more than once')
}

function isKnownType(type: string): type is (typeof TYPES)[number] {
  return (TYPES as readonly string[]).includes(type)
}
