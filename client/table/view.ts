/** Applies records to the contents of a table: filters and decodes them, and emits the changes. */
import { isDeepStrictEqual } from 'node:util'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { Filter, isKeyCondition } from '../../protocol/records/filter.ts'
import { parseSize } from '../../protocol/text/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { SchemaFilter } from '../record-filter.ts'
import { placeOf } from '../serialization.ts'
import { ABSENT, Contents, Hidden, isUndecodable, type Version } from './contents.ts'
import type { TableEmitter } from './events.ts'
import type { TableFormat } from './format.ts'
import { stringBytes } from './memory.ts'
import type { TableChange, TableOptions } from './types.ts'
import { emptyWithJson } from '../json-form.ts'

/** A `Hidden` and its `problem`, without the message. */
const PROBLEM_BYTES = 128

export class TableView<K, V, KeyWritten> {
  readonly #format: TableFormat<K, V, KeyWritten, never>
  readonly #events: TableEmitter<K, V>
  readonly #newContents: () => Contents
  readonly #ids: ReadonlySet<string> | undefined
  /** The conditions on the key, which also apply to tombstones. */
  readonly #keyFilter: Filter
  /** The conditions on the value and the headers. */
  readonly #matchesContent: SchemaFilter
  /** The contents that the application reads. */
  #contents: Contents
  /** The contents that records are applied to. During a load, they are not yet visible. */
  #target: Contents
  #partitionCount = 1

  constructor(
    format: TableFormat<K, V, KeyWritten, never>,
    events: TableEmitter<K, V>,
    options: TableOptions<KeyWritten>,
    { runtime: { random } }: Pick<ClusterClient, 'runtime'>,
  ) {
    const { keys } = options
    const { conditions } = Filter.from(options.filter)
    if (keys !== undefined && !Array.isArray(keys)) throw new TidemarkError('USAGE', `keys is ${typeof keys}, expected an array`)
    this.#format = format
    this.#events = events
    const maxBytes = parseSize(options.maxBytes ?? '256MiB', 'maxBytes')
    this.#newContents = () => new Contents(format.topic, maxBytes, random.bytes(4).readInt32LE())
    this.#ids = keys && new Set(keys.map((key: KeyWritten) => format.idOf(key)))
    this.#keyFilter = new Filter(conditions.filter(isKeyCondition))
    const contentFilter = new Filter(conditions.filter((condition) => !isKeyCondition(condition)))
    this.#matchesContent = format.schemaFilter(contentFilter) ?? ((_, record) => contentFilter.matches(record))
    this.#contents = this.#target = this.#newContents()
  }

  get contents(): Contents {
    return this.#contents
  }

  /** Directs records to new, empty contents. The application reads the previous contents until `finishLoad`. */
  startLoad(partitionCount: number): void {
    this.#partitionCount = partitionCount
    this.#target = this.#newContents()
  }

  /** Discards the contents of an unfinished load. */
  abandonLoad(): void {
    this.#target = this.#contents
  }

  /** Makes the loaded contents visible, and emits their differences from the previous contents. Yields after each key. */
  *finishLoad(): Generator<void, void, undefined> {
    const [before, after] = [this.#contents, this.#target]
    this.#contents = after
    if (!this.#events.hasChangeListeners) return
    for (const id of before.ids()) {
      if (after.get(id) instanceof Hidden) this.#emitChange(id, after.get(id), before.get(id))
      yield
    }
    for (const id of after.ids()) {
      const [value, previous] = [after.get(id), before.get(id)]
      if (!(value instanceof Hidden) && !isSameRecord(before.versionsOf(id)[0], after.versionsOf(id)[0]))
        this.#emitChange(id, value, previous)
      yield
    }
  }

  /** Returns one error for all keys whose latest record cannot be decoded, or undefined if there are none. */
  undecodableError(): TidemarkError | undefined {
    const contents = this.#contents
    const count = contents.undecodableCount
    if (count === 0) return undefined
    const id = Iterator.from(contents.ids()).find((one) => isUndecodable(contents.get(one))) as string
    return this.#decodeError(contents.versionsOf(id)[0] as Version, count)
  }

  /** The stored value of a key, or `ABSENT`. Throws `SERIALIZATION_FAILED` if its latest record cannot be decoded. */
  read(id: string): unknown {
    const stored = this.#contents.get(id)
    if (isUndecodable(stored)) throw this.#decodeError(this.#contents.versionsOf(id)[0] as Version, 1)
    return stored
  }

  /** Applies one record. Returns a promise only if the value codec is asynchronous. Fails with `TABLE_TOO_LARGE`. */
  apply(partition: number, record: RecordView): Promise<void> | undefined {
    // A compacted topic rejects records without a key, but it can have some from before compaction was enabled.
    if (record.key === null || !(this.#keyFilter.isEmpty || this.#keyFilter.matches(record))) return undefined
    const id = record.key.toString('latin1')
    if (this.#ids?.has(id) === false) return undefined
    if (record.value === null) this.#update(id, partition, undefined)
    else {
      const stored = this.#filterAndDecode(partition, record)
      if (stored instanceof Promise) return this.#storeWhenDecoded(id, partition, record, stored)
      this.#store(id, partition, record, stored)
    }
    return undefined
  }

  #filterAndDecode(partition: number, record: RecordView): unknown {
    try {
      const isMatch = this.#matchesContent(partition, record)
      if (isMatch instanceof Promise) return isMatch.then((matches) => (matches ? this.#decode(partition, record) : ABSENT))
      return isMatch ? this.#decode(partition, record) : ABSENT
    } catch (error) {
      return undecodable(error, record.offset)
    }
  }

  #decode(partition: number, record: RecordView): unknown {
    this.#format.checkKey(record.key as Buffer, partition, record.offset)
    return this.#format.toStored(record.value as Buffer, partition, record)
  }

  async #storeWhenDecoded(id: string, partition: number, record: RecordView, decoding: Promise<unknown>): Promise<void> {
    this.#store(id, partition, record, await decoding.catch((error: unknown) => undecodable(error, record.offset)))
  }

  #store(id: string, partition: number, record: RecordView, value: unknown): void {
    // With several partitions, a record that does not match must be remembered, because it may supersede one in another partition.
    if (value === ABSENT && this.#partitionCount === 1) return this.#update(id, partition, undefined)
    const problem = value instanceof Hidden ? value.problem : undefined
    let bytes = 0
    if (problem !== undefined) bytes = PROBLEM_BYTES + stringBytes(problem.message)
    else if (value !== ABSENT) bytes = this.#format.bytesOf(value, record.value?.length ?? 0)
    const version = { partition, timestampMs: record.timestampMs, value, bytes }
    this.#update(id, partition, version)
    if (problem !== undefined && this.#target === this.#contents) this.#events.emitError(this.#decodeError(version, 1))
    this.#target.checkLimits()
  }

  /** Replaces or removes the version of a key in one partition. */
  #update(id: string, partition: number, version: Version | undefined): void {
    const target = this.#target
    const isObserved = target === this.#contents && this.#events.hasChangeListeners
    const previous = isObserved ? target.get(id) : ABSENT
    const isChanged = version === undefined ? target.remove(id, partition) : target.put(id, version)
    if (isChanged && isObserved) this.#emitChange(id, target.get(id), previous)
  }

  #emitChange(id: string, value: unknown, previous: unknown): void {
    const format = this.#format
    // An undecodable record is an error, not a deletion. Listeners keep the last valid value until a record replaces or deletes it.
    if (isUndecodable(value) || (value === ABSENT && previous === ABSENT)) return
    if (isUndecodable(previous) && !format.isDecodableKey(id)) return
    const change = emptyWithJson<TableChange<K, V>>()
    change.key = format.keyOf(id)
    change.value = value instanceof Hidden ? undefined : format.fromStored(value)
    change.previous = previous instanceof Hidden ? undefined : format.fromStored(previous)
    this.#events.emitChange(change)
  }

  #decodeError({ partition, value }: Version, keyCount: number): TidemarkError {
    const { message, offset } = (value as Hidden).problem as NonNullable<Hidden['problem']>
    const keys = keyCount === 1 ? 'this key' : `${keyCount} such keys`
    const record = placeOf(this.#format.topic, partition, offset)
    return new TidemarkError('SERIALIZATION_FAILED', `${message}; reading ${keys} fails until a valid record or a tombstone is written`, {
      record,
    })
  }
}

/** Converts a decoding error to a stored value. Rethrows other errors. */
function undecodable(caught: unknown, offset: number): Hidden {
  const error = TidemarkError.from(caught)
  if (error.code !== 'SERIALIZATION_FAILED') throw error
  return new Hidden({ message: error.message, offset })
}

/** Compares the timestamps as well, because the values of a custom codec can differ in fields that are not visible. */
function isSameRecord(a: Version | undefined, b: Version | undefined): boolean {
  return a?.timestampMs === b?.timestampMs && isDeepStrictEqual(a?.value, b?.value)
}
