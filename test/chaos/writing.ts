import type { At, Entry, Happened, Latest, Looked, Seen } from './history.ts'

/** Builds a history for tests. Each entry advances the time by one millisecond. */
export class Writing {
  readonly entries: Entry[] = []
  #t = 0
  #id = 0

  say(process: string, happened: Happened): this {
    this.entries.push({ process, t: ++this.#t, ...happened })
    return this
  }

  wait(ms: number): this {
    this.#t += ms
    return this
  }

  begin(process: string, value: string): number {
    this.say(process, { op: 'send', type: 'invoke', id: ++this.#id, value })
    return this.#id
  }

  sent(process: string, value: string, at: At): this {
    return this.say(process, { op: 'send', type: 'ok', id: this.begin(process, value), at })
  }

  notSent(process: string, value: string, type: 'fail' | 'info', error = 'DELIVERY_TIMED_OUT'): this {
    return this.say(process, { op: 'send', type, id: this.begin(process, value), error })
  }

  polled(process: string, records: readonly Seen[], epoch?: number): this {
    return this.say(process, { op: 'poll', partition: 0, records, ...(epoch === undefined ? {} : { epoch }) })
  }

  took(process: string, epoch: number, offset: number): this {
    return this.say(process, { op: 'take', at: [0, offset], epoch })
  }

  /** A Kafka consumer joins a generation. */
  joined(process: string, epoch: number): this {
    return this.say(process, { op: 'join', epoch })
  }

  committed(process: string, epoch: number, offset: number): this {
    const id = ++this.#id
    this.say(process, { op: 'commit', type: 'invoke', id, at: [0, offset], epoch })
    return this.say(process, { op: 'commit', type: 'ok', id })
  }

  notCommitted(process: string, epoch: number, offset: number, type: 'fail' | 'info', error = 'STALE_MEMBER_EPOCH'): this {
    const id = ++this.#id
    this.say(process, { op: 'commit', type: 'invoke', id, at: [0, offset], epoch })
    return this.say(process, { op: 'commit', type, id, error })
  }

  /** A worker receives its first job. */
  given(process: string, offset: number, attempt: number, isRetried = false): this {
    return this.say(process, { op: 'job', type: 'invoke', id: 1, at: [0, offset], attempt, isRetried })
  }

  /** The worker's acknowledgement succeeds. */
  did(process: string): this {
    return this.say(process, { op: 'job', type: 'ok', id: 1 })
  }

  /** The worker's acknowledgement definitely fails (`fail`), or has an unknown outcome (`info`). */
  didNot(process: string, type: 'fail' | 'info'): this {
    return this.say(process, { op: 'job', type, id: 1, error: type === 'fail' ? 'INVALID_RECORD_STATE' : 'REQUEST_TIMED_OUT' })
  }

  /** Adds an offset query and its response for partition 0. Without `offset`, the response omits the partition. */
  looked(what: Looked, offset?: number): this {
    const id = ++this.#id
    this.say('observer.1', { op: 'look', type: 'invoke', id, what })
    return this.say('observer.1', { op: 'look', type: 'ok', id, at: offset === undefined ? [] : [[0, offset]] })
  }

  put(process: string, key: string, value: string, at: At): this {
    const id = ++this.#id
    this.say(process, { op: 'put', type: 'invoke', id, key, value })
    return this.say(process, { op: 'put', type: 'ok', id, at })
  }

  notPut(process: string, key: string, value: string, type: 'fail' | 'info', error = 'DELIVERY_TIMED_OUT'): this {
    const id = ++this.#id
    this.say(process, { op: 'put', type: 'invoke', id, key, value })
    return this.say(process, { op: 'put', type, id, error })
  }

  latest(...records: readonly Latest[]): this {
    return this.say('final.1', { op: 'latest', partition: 0, records })
  }

  kept(start: number, end: number): this {
    return this.say('observer.1', { op: 'kept', partition: 0, start, end })
  }

  change(verb: 'create' | 'alter' | 'delete', value: string, error?: string, type: 'fail' | 'info' = 'info'): this {
    const id = ++this.#id
    this.say('t.1', { op: 'change', type: 'invoke', id, topic: 'T', verb, value })
    if (error === undefined) return this.say('t.1', { op: 'change', type: 'ok', id })
    return this.say('t.1', { op: 'change', type, id, error, why: error })
  }

  topics(found: Readonly<Record<string, string>>): this {
    return this.say('final.1', { op: 'topics', found })
  }

  ended(name: string, exitCode: number | null, signal: string | null, told?: string, said = ''): this {
    return this.say('nemesis.1', { op: 'end', name, exitCode, signal, told, said })
  }

  final(...records: readonly Seen[]): this {
    return this.say('final.1', { op: 'final', partition: 0, records })
  }
}
