/**
 * The schema registry's coordinator, which is the leader of `__schemas-0`. Ids and references span subjects, so the whole registry is one
 * entity. A change waits for the parser and the controller between reading the state and writing it, so changes run one at a time.
 */
import { SCHEMA_ID_MAX } from '../../controller/metadata/schema-ids.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { SCHEMAS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { cancelled } from '../../protocol/retry.ts'
import { invariant } from '../../runtime/invariant.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { RegistryResponse } from '../../schemas/registry-api.ts'
import { authorize } from '../access/access.ts'
import { InternalTopic, replicationSettings } from '../coordinator/internal-topic.ts'
import type { EntityKind, Shard } from '../coordinator/shard.ts'
import { PartitionShardLog } from '../coordinator/shard-log.ts'
import { Shards } from '../coordinator/shards.ts'
import type { PartitionServices } from '../partitions/services.ts'
import type { Caller } from '../records/router.ts'
import type { MatchedRequest } from './endpoints.ts'
import type { RegistryCall, SchemaParser } from './registry-call.ts'
import { RegistryError, responseTo } from './registry-errors.ts'
import { decodeRecord, encodeRecord, type RegistryRecord } from './registry-records.ts'
import { MEMORY_PER_BYTE, RegistryState } from './registry-state.ts'
import { SerialTasks } from './serial-tasks.ts'

/** After this time, a request starts no further step. */
export const REQUEST_TIMEOUT_MS = 30_000

const WAITING_CHANGES_MAX = 1000

const KEY = 'registry'

const KIND: EntityKind<RegistryState, RegistryRecord> = {
  noun: 'schema',
  plural: 'schemas',
  create: () => new RegistryState(),
  keyOf: () => KEY,
  encode: encodeRecord,
  decode: decodeRecord,
}

type RegistryShard = Shard<RegistryState, RegistryRecord>

export interface RegistryResult extends RegistryResponse {
  /** A description of the change that the request made, if any. */
  readonly change?: string | undefined
}

export interface RegistryServices extends PartitionServices {
  readonly schemaThreads: SchemaParser
}

export class Registry {
  readonly #node: RegistryServices
  readonly #shards: Shards<RegistryState, RegistryRecord>
  readonly #changes = new SerialTasks(WAITING_CHANGES_MAX, 'changes of the schema registry')

  constructor(node: RegistryServices, isUpToDate: () => boolean) {
    const { config, runtime, time, view, controller, partitions, failingTasks } = node
    this.#node = node
    this.#shards = new Shards({
      nodeId: config.nodeId,
      runtime,
      failingTasks,
      view,
      partitions,
      isUpToDate,
      topic: new InternalTopic({ name: SCHEMAS_TOPIC, view, controller, partitions: 1, ...replicationSettings(config) }),
      kind: KIND,
      openLog: (partition) => new PartitionShardLog(partition, runtime, time),
      graceMs: () => 0,
      prepare: async () => {},
      activated: () => {},
      tick: () => {},
    })
  }

  /** The size that counts towards `limits.schema_bytes`. 0 unless this node is the coordinator. */
  get bytes(): number {
    return this.#shards.active().reduce((sum, { entities }) => sum + (entities.get(KEY)?.bytes ?? 0), 0)
  }

  get memoryBytes(): number {
    return this.#shards.memoryBytes
  }

  create(): Promise<void> {
    return this.#shards.ensureTopic()
  }

  /** Handles a request as the coordinator. */
  async handle(caller: Caller, request: MatchedRequest): Promise<RegistryResult> {
    const shard = this.#shard()
    const state = shard.entities.get(KEY) ?? (await shard.change(KEY, (entity) => ({ records: [], respond: () => entity })))
    const result = await this.#respond(caller, request, state, shard)
    if (result.change !== undefined) return result
    // A deposed leader must not deny an id that its successor has issued.
    if (result.status === 404) await this.#node.catchUp.requireSync()
    this.#shard()
    await shard.committed(KEY)
    return result
  }

  /** Handles a request that adds nothing, while the topic does not exist. */
  handleEmpty(caller: Caller, request: MatchedRequest): Promise<RegistryResult> {
    return this.#respond(caller, request, new RegistryState(), undefined)
  }

  close(reason: TidemarkError): void {
    this.#shards.close(reason)
  }

  #shard(): RegistryShard {
    const shard = this.#shards.existingShardAt(0, KEY)
    shard.checkActive()
    return shard
  }

  async #respond(caller: Caller, request: MatchedRequest, state: RegistryState, shard: RegistryShard | undefined): Promise<RegistryResult> {
    const { runtime, schemaThreads } = this.#node
    const { access } = caller
    const deadlineMs = runtime.clock.monotonic() + REQUEST_TIMEOUT_MS
    const checkCurrent = (): void => {
      if (caller.signal?.aborted) throw cancelled(caller.signal)
      if (runtime.clock.monotonic() > deadlineMs) throw timedOut()
      shard?.checkActive()
    }
    let change: string | undefined
    const call: RegistryCall = {
      input: request.input,
      access,
      state,
      nextTurn: () => nextTurn(runtime.timers),
      parser: async () => {
        checkCurrent()
        return schemaThreads
      },
      reserveId: (importedId) => this.#reserveId(state, importedId),
      change: (decide) =>
        this.#changes.run(async () => {
          checkCurrent()
          const { records, description, result } = await decide()
          if (records.length === 0) return result
          invariant(shard !== undefined, 'a request that writes has created the topic')
          authorize(access, request.permissions)
          this.#checkRoom(state, records)
          await shard.change(KEY, () => ({ records, respond: () => undefined }))
          change = description
          return result
        }),
    }
    try {
      const result = await request.handle(call)
      return { status: 200, body: typeof result === 'string' ? result : JSON.stringify(result), change }
    } catch (error) {
      return { ...responseTo(error), change }
    }
  }

  async #reserveId(state: RegistryState, importedId: number | undefined): Promise<number> {
    const { view, controller } = this.#node
    if (importedId !== undefined && importedId <= view.image.highestSchemaId) return importedId
    // The log can be ahead of metadata that was rolled back.
    const atLeast = importedId ?? state.highestId + 1
    if (atLeast > SCHEMA_ID_MAX) throw new RegistryError('notPermitted', `The highest schema id, ${SCHEMA_ID_MAX}, is in use`)
    const { id } = await controller.send('allocateSchemaId', { atLeast })
    return importedId ?? id
  }

  #checkRoom(state: RegistryState, records: readonly RegistryRecord[]): void {
    const { schemaBytesMax } = this.#node.config.limits
    const growth = records.reduce((sum, record) => sum + state.growthBy(record), 0)
    if (growth > 0 && state.bytes + growth > schemaBytesMax)
      throw new RegistryError(
        'notPermitted',
        `The registry has reached limits.schema_bytes (${schemaBytesMax}); permanently delete unused subjects, or raise the limit`,
      )
    const refusal = growth > 0 ? this.#node.stateMemory.refusalOfNew('add to the registry', growth * MEMORY_PER_BYTE) : undefined
    if (refusal !== undefined) throw new RegistryError('notPermitted', refusal.message)
  }
}

function timedOut(): TidemarkError {
  const message = `the schema registry did not finish the request within ${REQUEST_TIMEOUT_MS} ms; it is overloaded, or a transitive check has too many versions`
  return new TidemarkError('REQUEST_TIMED_OUT', message, { outcome: 'failed' })
}
