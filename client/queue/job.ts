/** Builds the job objects that the application receives, for all kinds of workers. */
import { hash } from 'node:crypto'
import { TidemarkError } from '../../protocol/errors.ts'
import { publicIdOf } from '../../protocol/jobs/job-options.ts'
import { StoredMessage } from '../consumer/messages.ts'
import { JOB_CLIENTS } from './job-client.ts'
import type { Lease } from './lease.ts'
import type { RunningJob } from './types.ts'
import type { Worker } from './worker.ts'

const NO_DEPENDENCIES: readonly string[] = Object.freeze([])

/**
 * The accessors are on the prototype, so that a job compares, logs and clones as plain data, and a handler that does not use them does not
 * pay for them. They return bound functions, because handlers destructure their jobs.
 */
export class DeliveredJob<K, V> extends StoredMessage<K, V> implements RunningJob<K, V> {
  readonly attempt: number
  declare readonly id?: string
  declare readonly customId?: string
  readonly #lease: Lease
  readonly #worker: Worker
  #progress: RunningJob<K, V>['progress'] | undefined

  constructor({ key, value }: { readonly key: K | null; readonly value: V | null }, lease: Lease, worker: Worker) {
    const { topic, group } = worker.queue
    const { partition, record, options } = lease
    super(topic, partition, record, key, value)
    this.attempt = lease.attempt
    this.#lease = lease
    this.#worker = worker
    if (options?.token !== undefined)
      this.id = publicIdOf({ topic, group, partition, token: options.token, offset: record.offset }, options.customId)
    const customId = options?.customId ?? options?.originalCustomId
    if (customId !== undefined) this.customId = customId
  }

  get progress(): RunningJob<K, V>['progress'] {
    return (this.#progress ??= (progress) => this.#worker.report(this.#lease, progress))
  }

  set progress(replacement: RunningJob<K, V>['progress']) {
    this.#progress = replacement
  }

  get write(): RunningJob<K, V>['write'] {
    return (chunk) => this.#worker.write(this.#lease, chunk)
  }

  get idempotencyKey(): string | undefined {
    const { token, originalToken } = this.#lease.options ?? {}
    const own = token ?? originalToken
    return own && hash('sha256', `${this.#worker.queue.group}\0${own}`).slice(0, 32)
  }

  get after(): readonly string[] {
    return this.#lease.options?.after ?? NO_DEPENDENCIES
  }

  get resultsOf(): RunningJob<K, V>['resultsOf'] {
    return async <Result>(queue: object) => {
      const jobs = JOB_CLIENTS.get(queue)
      if (jobs === undefined) throw new TidemarkError('USAGE', 'resultsOf requires a queue from tm.queue()')
      const resultOf = (id: string) => (this.#lease.options?.runsAfterFailure === true ? jobs.resultUnlessRetried(id) : jobs.result(id, {}))
      return Promise.all(this.after.filter((id) => jobs.owns(id)).map((id) => resultOf(id) as Promise<Result>))
    }
  }
}
