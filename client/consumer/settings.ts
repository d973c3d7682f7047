/** Parses and validates consumer options. */
import { TidemarkError } from '../../protocol/errors.ts'
import { Filter } from '../../protocol/records/filter.ts'
import { type Duration, parseDuration, parseSize, UINT32_MAX } from '../../protocol/text/units.ts'
import { checkChoice, checkKnown, type KnownOptions } from '../known-options.ts'
import type { ConsumerOptions, OnDecodeError, ReadingOptions, StartPosition } from '../types.ts'
import type { FetchSettings } from './fetch-stream.ts'
import { argumentError, checkFunction } from '../arguments.ts'

export interface ConsumerSettings extends FetchSettings {
  /** How long the consumer may make no progress before it fails with `STALLED`. Infinity if stall detection is disabled. */
  readonly stallTimeoutMs: number
  /** Undefined if all records are delivered. */
  readonly filter: Filter | undefined
  /** A group skips the records that were redriven for another one. */
  readonly group?: string
  readonly checkCrc: boolean
  readonly onOutOfRange: 'error' | 'earliest' | 'latest'
  /** What to do with an undecodable record. Mutable because `GroupConsumer.run` replaces it when `onFailure` is `dead-letter`. */
  onDecodeError: OnDecodeError
}

/**
 * The fetch size per partition with small records, unless the application sets `fetchBytes`. Larger responses outlive many collections of
 * the young generation while they are decoded. They are faster only on links with a long round-trip time.
 */
const SMALL_RECORDS_FETCH_BYTES = 2 * 1024 * 1024

/** The options that consumers with and without a group share. */
export const KNOWN_READING: KnownOptions<ReadingOptions> = {
  filter: true,
  prefetchBytes: true,
  fetchBytes: true,
  maxWait: true,
  minBytes: true,
  onOutOfRange: true,
  onDecodeError: true,
  checkCrc: true,
  stallTimeout: true,
  signal: true,
}

const KNOWN_OPTIONS: KnownOptions<ConsumerOptions> = {
  group: true,
  start: true,
  end: true,
  partitions: true,
  uncommitted: true,
  ...KNOWN_READING,
}

/** Validates the options of a consumer without a group and applies defaults. Throws `USAGE` for an invalid option. */
export function consumerSettings(options: ConsumerOptions): ConsumerSettings {
  if (options?.start === undefined) throw new TidemarkError('USAGE', 'a consumer needs `start`, for example "earliest" or "latest"')
  checkKnown(options, KNOWN_OPTIONS, 'a consumer')
  checkStart(options.start)
  const end = options.end ?? 'never'
  if (typeof end === 'object') checkFunction(end.offset, 'end.offset')
  else checkChoice(end, ['never', 'now'], 'end')
  const bad = options.partitions?.find((partition) => !Number.isInteger(partition) || partition < 0)
  if (bad !== undefined) throw new TidemarkError('USAGE', `${bad} is not a partition`)
  const { uncommitted = false } = options
  if (typeof uncommitted !== 'boolean')
    throw new TidemarkError('USAGE', `uncommitted is ${JSON.stringify(uncommitted)}; expected true or false`)
  return { ...readingSettings(options, '5m'), isUncommitted: uncommitted }
}

/** Throws `USAGE` if `start` is neither a start position nor one of the keywords in `others`. */
export function checkStart(start: StartPosition | 'committed', others: readonly string[] = []): void {
  if (typeof start !== 'object') checkChoice(start, ['earliest', 'latest', ...others], 'start')
  else if (start === null || !('offset' in start || 'at' in start || 'last' in start))
    throw argumentError('start', start, "'earliest', 'latest', { at }, { last } or { offset }")
  else if ('offset' in start) checkFunction(start.offset, 'start.offset')
}

/**
 * Validates the options that consumers with and without a group share, and applies defaults. Throws `USAGE` for an invalid option, and
 * `INVALID_REQUEST` for an invalid filter.
 */
export function readingSettings(options: ReadingOptions, stallTimeoutDefault: Duration): ConsumerSettings {
  const { stallTimeout, onOutOfRange = 'error', onDecodeError = 'fail' } = options
  checkChoice(onOutOfRange, ['error', 'earliest', 'latest'], 'onOutOfRange')
  if (typeof onDecodeError !== 'function') checkChoice(onDecodeError, ['fail', 'skip'], 'onDecodeError')
  const minBytes = Math.min(parseSize(options.minBytes ?? 1, 'minBytes'), UINT32_MAX)
  const filter = Filter.from(options.filter)
  return {
    filter: filter.isEmpty ? undefined : filter,
    prefetchBytes: parseSize(options.prefetchBytes ?? '16MiB', 'prefetchBytes'),
    fetchBytes: Math.min(parseSize(options.fetchBytes ?? '8MiB', 'fetchBytes'), UINT32_MAX),
    smallRecordsFetchBytes: options.fetchBytes === undefined ? Math.max(SMALL_RECORDS_FETCH_BYTES, minBytes) : UINT32_MAX,
    maxWaitMs: Math.min(parseDuration(options.maxWait ?? '60s', 'maxWait'), UINT32_MAX),
    minBytes,
    stallTimeoutMs: stallTimeout === false ? Number.POSITIVE_INFINITY : parseDuration(stallTimeout ?? stallTimeoutDefault, 'stallTimeout'),
    checkCrc: options.checkCrc ?? true,
    onOutOfRange,
    onDecodeError,
  }
}
