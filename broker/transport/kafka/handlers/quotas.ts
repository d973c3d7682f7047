/** DescribeClientQuotas and AlterClientQuotas. To Kafka a default is a user or client without a name. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import {
  alterQuotas,
  describeQuotas,
  type QuotaChange,
  type QuotaDescription,
  type QuotaSubject,
} from '../../../access/operations/quotas.ts'
import type { Call } from '../connection.ts'
import { outcomeOf } from '../errors.ts'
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

export async function handleDescribeClientQuotas({ broker, context }: Call, filter: Filter): Promise<Described> {
  try {
    const isWanted = wantedBy(filter)
    const quotas = await describeQuotas(context, broker, { user: undefined, clientId: undefined })
    return { ...outcomeOf(undefined), entries: quotas.filter(isWanted).map(entryOf) }
  } catch (error) {
    return { ...outcomeOf(TidemarkError.from(error)), entries: null }
  }
}

function wantedBy({ components, strict }: Filter): (subject: QuotaSubject) => boolean {
  checkOnce(components.map(({ entityType }) => entityType))
  const tests = components.map(({ entityType, matchType, match }) => {
    if (![MATCH_EXACT, MATCH_DEFAULT, MATCH_ANY].includes(matchType))
      throw new TidemarkError('INVALID_REQUEST', `there is no match of type ${matchType}`)
    const name = matchType === MATCH_DEFAULT ? '' : match
    return (subject: QuotaSubject): boolean => {
      // There are quotas of addresses in Kafka. None are kept here.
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
  { broker, context }: Call,
  { entries, validateOnly }: Message<typeof ALTER_CLIENT_QUOTAS.request>,
): Promise<Altered> {
  const wanted = entries.map(({ entity, ops }): QuotaChange | TidemarkError => {
    try {
      const set = Object.fromEntries(ops.flatMap(({ key, value, remove }) => (remove ? [] : [[key, value]])))
      return { ...subjectOf(entity), set, reset: ops.flatMap(({ key, remove }) => (remove ? [key] : [])) }
    } catch (error) {
      return TidemarkError.from(error)
    }
  })
  const changes = wanted.flatMap((one) => (one instanceof TidemarkError ? [] : [one]))
  const results = await alterQuotas(context, broker, { changes, validateOnly }).catch((error: unknown) =>
    changes.map(() => ({ error: TidemarkError.from(error) })),
  )
  const outcomes = results.values()
  return {
    entries: entries.map(({ entity }, at) => {
      const refused = wanted[at]
      return { ...outcomeOf(refused instanceof TidemarkError ? refused : outcomes.next().value?.error), entity }
    }),
  }
}

function subjectOf(entity: Entity): QuotaSubject {
  checkOnce(entity.map(({ entityType }) => entityType))
  const names = new Map(entity.map(({ entityType, entityName }) => [entityType, entityName ?? '']))
  const unknown = [...names.keys()].find((type) => !isKnownType(type))
  if (unknown !== undefined)
    throw new TidemarkError('INVALID_REQUEST', `quotas are for users and clients, not for ${JSON.stringify(unknown.slice(0, 80))}`)
  return { user: names.get('user'), clientId: names.get('client-id') }
}

function checkOnce(types: readonly string[]): void {
  if (new Set(types).size < types.length) throw new TidemarkError('INVALID_REQUEST', 'a quota names one user and one client at most')
}

function isKnownType(type: string): type is (typeof TYPES)[number] {
  return (TYPES as readonly string[]).includes(type)
}
