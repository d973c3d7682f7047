/** Parses and validates the options of a group consumer. */
import { TidemarkError } from '../../protocol/errors.ts'
import { Filter } from '../../protocol/records/filter.ts'
import { validateGroupId } from '../../protocol/naming/names.ts'
import { parseDuration, UINT32_MAX } from '../../protocol/text/units.ts'
import { checkStart, type ConsumerSettings, KNOWN_READING, readingSettings } from '../consumer/settings.ts'
import { checkChoice, checkKnown, type KnownOptions } from '../known-options.ts'
import { type DatabaseOffsetStore, type OffsetTable, TABLE } from '../offset-stores/table.ts'
import { filterHash } from '../record-filter.ts'
import type { Delivery, GroupConsumerOptions, OffsetStore, TransactionalConsumerOptions } from './types.ts'

/** The default `stallTimeout`. It is longer than most handlers run, but short enough that a stuck consumer is reported promptly. */
const STALL_TIMEOUT_DEFAULT = '15m'

/** The key of an internal option: all conditions by which the member selects records, if it applies some of them outside `filter`. */
export const ALL_CONDITIONS: unique symbol = Symbol('all conditions')

export interface GroupSettings extends ConsumerSettings {
  readonly group: string
  readonly start: GroupConsumerOptions['start']
  readonly instanceId: string
  readonly assignor: string
  readonly filterHash: number
  readonly delivery: Delivery
  /** The `offsets` option, if the application implements the store. */
  readonly offsets: OffsetStore | undefined
  /** The table of the `offsets` option, if it is a built-in store. */
  readonly offsetTable: OffsetTable | undefined
  /** True for effectively-once delivery without `offsets`: offsets are committed in transactions, with the output of the handlers. */
  readonly isTransactional: boolean
  /** When to commit offsets. If undefined, the default depends on whether the application uses `run` or the iterator. */
  readonly commit: CommitSetting | undefined
  /** The session timeout requested from the coordinator. 0 selects the node's default. */
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  readonly closeTimeoutMs: number
}

export type CommitSetting = 'manual' | 'handled' | { readonly intervalMs: number }

const DELIVERIES: readonly Delivery[] = ['at-most-once', 'at-least-once', 'effectively-once']
const COMMITS = ['manual', 'handled']

const KNOWN_OPTIONS: KnownOptions<GroupConsumerOptions> = {
  group: true,
  start: true,
  instanceId: true,
  assignor: true,
  delivery: true,
  offsets: true,
  commit: true,
  sessionTimeout: true,
  rebalanceTimeout: true,
  closeTimeout: true,
  ...KNOWN_READING,
}

/** Validates the options of a group consumer and applies defaults. Throws `USAGE` or `INVALID_GROUP_ID` for an invalid option. */
export function groupSettings(options: GroupConsumerOptions | TransactionalConsumerOptions): GroupSettings {
  validateGroupId(options.group)
  checkKnown(options, KNOWN_OPTIONS, 'a group consumer')
  if (options.start === undefined)
    throw new TidemarkError('USAGE', 'a group consumer requires `start`: the position to use in partitions without a committed offset')
  checkStart(options.start, ['committed'])
  const delivery = options.delivery ?? 'at-least-once'
  checkChoice(delivery, DELIVERIES, 'delivery')
  if (delivery !== 'effectively-once' && options.offsets !== undefined)
    throw new TidemarkError('USAGE', "`offsets` requires delivery: 'effectively-once'")
  const isTransactional = delivery === 'effectively-once' && options.offsets === undefined
  if (isTransactional && options.commit !== undefined) throw transactionalUsageError('`commit`')
  if (delivery === 'at-most-once' && options.commit !== undefined)
    throw new TidemarkError('USAGE', '`commit` is not allowed with at-most-once delivery, which always commits before handling')
  const reading = readingSettings(options, STALL_TIMEOUT_DEFAULT)
  const { [ALL_CONDITIONS]: conditions = [] } = options as { readonly [ALL_CONDITIONS]?: readonly string[] }
  return {
    ...reading,
    filterHash: filterHash(conditions.length > 0 ? new Filter(conditions) : reading.filter),
    group: options.group,
    start: options.start,
    instanceId: options.instanceId ?? '',
    assignor: options.assignor ?? '',
    delivery,
    ...offsetSettings(options.offsets),
    isTransactional,
    commit: commitSetting(options.commit),
    sessionTimeoutMs: Math.min(parseDuration(options.sessionTimeout ?? 0, 'sessionTimeout'), UINT32_MAX),
    rebalanceTimeoutMs: Math.min(parseDuration(options.rebalanceTimeout ?? '5m', 'rebalanceTimeout'), UINT32_MAX),
    closeTimeoutMs: parseDuration(options.closeTimeout ?? '10s', 'closeTimeout'),
  }
}

/** The error for a feature that would commit or move offsets outside the transactions of an effectively-once consumer. */
export function transactionalUsageError(feature: string): TidemarkError {
  const why = "its `run` commits each offset together with the handler's `tx`"
  return new TidemarkError('USAGE', `an effectively-once consumer without \`offsets\` does not support ${feature}: ${why}`)
}

function offsetSettings(offsets: GroupConsumerOptions['offsets']): Pick<GroupSettings, 'offsets' | 'offsetTable'> {
  if (offsets !== undefined && TABLE in Object(offsets)) return { offsets: undefined, offsetTable: (offsets as DatabaseOffsetStore)[TABLE] }
  const own = offsets as OffsetStore | undefined
  if (own !== undefined && typeof own?.load !== 'function')
    throw new TidemarkError('USAGE', '`offsets` must be sqliteOffsets(db), postgresOffsets(pool), or an object with a `load` method')
  return { offsets: own, offsetTable: undefined }
}

function commitSetting(style: GroupConsumerOptions['commit']): CommitSetting | undefined {
  if (style === undefined) return undefined
  if (typeof style !== 'object') {
    checkChoice(style, COMMITS, 'commit')
    return style
  }
  const intervalMs = parseDuration(style.interval, 'commit.interval')
  if (intervalMs < 1) throw new TidemarkError('USAGE', 'commit.interval must be at least 1 ms')
  return { intervalMs }
}
