/**
 * A model of one transactional producer, its coordinator and two partitions, for the breadth-first search.
 *
 * A message stays in the network once it is sent, so it can arrive late, repeatedly or never. The exception is an end request of Kafka's
 * classic protocol, which arrives at most once, and only at the coordinator to which it was sent. At any time, the transaction can time
 * out, the coordinator can fail over, and a partition can inquire. Replication is not modelled: every write is committed at once.
 *
 * Invariants:
 * - A batch is visible only if the client has requested a commit that includes it, and has not been told that the transaction is aborted.
 * - No batch of a commit request is aborted if another one is visible, or if the client has been told that the transaction is committed.
 * - If the client and the network stop, the coordinator and the partitions end every transaction, and the invariants still hold.
 */
import type { Resolution } from '../../../broker/transactions/markers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Model } from './breadth-first.ts'
import { Interned } from './interned.ts'
import type { TransactionBounds } from './transaction-bounds.ts'
import {
  afterEnd,
  afterInit,
  afterWrite,
  type BatchMessage,
  type Client,
  type ClientStep,
  type EndMessage,
  firstClient,
  type Message,
  stepsOf,
} from './transaction-client.ts'
import { ModelCoordinators, PRODUCER_ID } from './transaction-coordinators.ts'
import { ModelPartitions } from './transaction-partitions.ts'

/** The positions in a state. The numbers of the messages in the network follow, in ascending order. */
const CLIENT = 0
const COORDINATOR = 1
/** The log of each partition. */
const LOGS = 2
/** For each partition, the resolution that is in flight, or `NONE`. */
const RESOLUTIONS = 4
/** A bit for each partition that has confirmed the marker that the coordinator is sending. */
const CONFIRMED = 6
const MESSAGES = 7

const NONE = -1
const PARTITIONS = [0, 1]

/** Recovery needs three rounds: an inquiry reveals the transaction, it times out, and the markers or a second inquiry end it. */
const RECOVERY_ROUNDS = 4

type State = readonly number[]

/** The changes that an event makes. */
interface Effect {
  readonly client?: number
  readonly coordinator?: number
  readonly partition?: number
  readonly log?: number
  readonly sent?: readonly number[]
  /** Whether the delivered message leaves the network. */
  readonly isConsumed?: boolean
}

export class TransactionModel implements Model {
  readonly roots: readonly State[]
  /** Whether the search has reached a state in which the client has committed all its transactions. */
  hasCommittedAll = false
  readonly #bounds: TransactionBounds
  readonly #coordinators: ModelCoordinators
  readonly #partitions = new ModelPartitions()
  readonly #clients = new Interned<Client>()
  readonly #messages = new Interned<Message>()
  readonly #resolutions = new Interned<Resolution>()
  readonly #events = new Interned<string>()
  readonly #results = new Map<string, unknown>()

  constructor(bounds: TransactionBounds) {
    this.#bounds = bounds
    this.#coordinators = new ModelCoordinators(bounds)
    const { empty } = this.#partitions
    const messages = bounds.hasSuccessor ? [this.#message({ kind: 'init by a successor' })] : []
    this.roots = [[this.#client(firstClient(PRODUCER_ID, bounds)), this.#coordinators.initial, empty, empty, NONE, NONE, 0, ...messages]]
  }

  canonical(state: State): State {
    return state
  }

  expand(state: State, reach: (event: number, next: State) => void): void {
    const [client, coordinator] = state as [number, number]
    const steps = this.#once(`steps ${client}`, () => stepsOf(this.#clients.get(client), this.#bounds).map((step) => this.#effectOf(step)))
    for (const effect of steps) reach(this.#event('the client sends a request'), this.#apply(state, effect))
    for (const message of state.slice(MESSAGES)) for (const next of this.#deliver(state, message)) reach(-1 - message, next)
    reach(this.#event('the transaction times out'), this.#timeOut(state))
    const successor = this.#once(`failover ${coordinator}`, () => this.#coordinators.failOver(coordinator))
    const reachable = state.filter((number, at) => at < MESSAGES || !('connection' in this.#messages.get(number)))
    reach(this.#event('the coordinator fails over'), this.#apply(reachable.with(CONFIRMED, 0), { coordinator: successor }))
    reach(this.#event('the coordinator completes the transaction'), this.#complete(state))
    for (const partition of PARTITIONS) {
      reach(this.#event(`partition ${partition} inquires`), this.#inquire(state, partition))
      reach(this.#event(`partition ${partition} receives the resolution`), this.#applyResolution(state, partition))
    }
  }

  violation(state: State): string | undefined {
    return this.#once(`violation ${state.slice(0, RESOLUTIONS).join()}`, () => {
      this.hasCommittedAll ||= this.#clients.get(state[CLIENT] as number).expectations.every(({ told }) => told === 'committed')
      const recovered = this.#recover(state)
      const isOpen = PARTITIONS.some((partition) => this.#partitions.oldestOpen(recovered[LOGS + partition] as number) !== undefined)
      const later = isOpen ? 'a transaction stays open' : this.#wrongOutcome(recovered)
      return this.#wrongOutcome(state) ?? (later && `after recovery, ${later}`)
    })
  }

  describeEvent(event: number): string {
    return event >= 0 ? this.#events.get(event) : `${JSON.stringify(this.#messages.get(-1 - event))} arrives`
  }

  describeState(state: State): string {
    const { transaction, phase, writes, epoch } = this.#clients.get(state[CLIENT] as number)
    const logs = PARTITIONS.map((partition) => this.#partitions.describe(state[LOGS + partition] as number)).join(' ')
    const coordinator = this.#coordinators.describe(state[COORDINATOR] as number)
    return `   client T${transaction} ${phase} (epoch ${epoch}, ${writes.join()}); coordinator ${coordinator}; logs ${logs}`
  }

  #wrongOutcome(state: State): string | undefined {
    for (const [transaction, { committing, told }] of this.#clients.get(state[CLIENT] as number).expectations.entries()) {
      const found = PARTITIONS.map((partition) => this.#partitions.visibility(state[LOGS + partition] as number, transaction))
      const isVisible = found.includes('committed')
      const isLost = committing.some((partition) => found[partition] === 'aborted')
      if (found.some((visibility, partition) => visibility === 'committed' && !committing.includes(partition)))
        return `a batch of T${transaction} is visible, but the client has not committed it`
      if (isVisible && isLost) return `T${transaction} is committed in one partition and aborted in the other`
      if (told === 'committed' ? isLost : told === 'aborted' && isVisible)
        return `the client was wrongly told that T${transaction} is ${told}`
    }
    return undefined
  }

  /** Runs the coordinator and the partitions without the client and without the messages in the network. */
  #recover(state: State): State {
    let next: State = [...state.slice(0, RESOLUTIONS), NONE, NONE, 0]
    for (let round = 0; round < RECOVERY_ROUNDS; round++) {
      next = this.#timeOut(next)
      for (const marker of this.#markersOf(next[COORDINATOR] as number)) next = this.#deliver(next, marker)[0] as State
      next = this.#complete(next)
      for (const partition of PARTITIONS) next = this.#applyResolution(this.#inquire(next, partition), partition)
    }
    return next
  }

  /** The states that the arrival of a message can lead to. There are two if the response may be lost. */
  #deliver(state: State, number: number): State[] {
    const [client, coordinator] = state as [number, number]
    const message = this.#messages.get(number)
    const log = 'partition' in message ? (state[LOGS + message.partition] as number) : NONE
    if (message.kind === 'marker') {
      const { partition, marker } = message
      const next = this.#apply(state, {
        partition,
        log: this.#once(`marker ${number} ${log}`, () => this.#partitions.applyMarker(log, marker)),
      })
      if (this.#markersOf(coordinator).includes(number)) next[CONFIRMED] = (next[CONFIRMED] as number) | (1 << partition)
      return [next]
    }
    const effects = this.#once(`request ${number} ${client} ${coordinator} ${log}`, () =>
      this.#handle(message, this.#clients.get(client), coordinator, log),
    )
    const without = (): State => state.filter((one, at) => at < MESSAGES || one !== number)
    return effects.map((effect) => this.#apply(effect.isConsumed === true ? without() : state, effect))
  }

  #handle(message: Exclude<Message, { kind: 'marker' }>, client: Client, coordinator: number, log: number): Effect[] {
    const coordinators = this.#coordinators
    switch (message.kind) {
      case 'batch':
        return this.#produce(message, client, coordinator, log)
      case 'end':
        return this.#end(message, client, coordinator)
      case 'heartbeat':
        return [{ coordinator: coordinators.heartbeat(coordinator, message) }]
      case 'add': {
        const { state, result } = coordinators.register(coordinator, message, message.partition, true)
        if (TidemarkError.is(result)) return []
        return [{ coordinator: state, client: this.#client(afterWrite(client, message)), isConsumed: !this.#bounds.repeatsAdds }]
      }
      case 'init by a successor': {
        const { state, result } = coordinators.init(coordinator, undefined)
        return [{ coordinator: state, isConsumed: result !== undefined && !TidemarkError.is(result) }]
      }
      case 'init': {
        const { state, result } = coordinators.init(coordinator, { producerId: message.producerId, epoch: message.epoch })
        const next = result === undefined || isRetriable(result) ? undefined : afterInit(client, message, result, this.#bounds)
        return [{ coordinator: state }, ...(next === undefined ? [] : [{ coordinator: state, client: this.#client(next) }])]
      }
    }
  }

  #produce(message: BatchMessage, client: Client, coordinator: number, log: number): Effect[] {
    const { producerId, epoch, sequence, transaction, partition, number } = message
    const { protocol } = this.#bounds
    const isKafka = protocol !== 'library'
    const effects: Effect[] = []
    // The append is a separate event, because the transaction can end while the coordinator's response is in flight.
    if (isKafka && number === undefined && this.#partitions.wouldOpen(log, message)) {
      const { state, result } = this.#coordinators.register(coordinator, message, partition, protocol === 'v2')
      if (!TidemarkError.is(result)) effects.push({ coordinator: state, sent: [this.#message({ ...message, number: result })] })
    }
    const appended = this.#partitions.produce(log, { producerId, epoch, sequence, transaction }, isKafka, number)
    if (appended !== undefined) effects.push({ partition, log: appended, client: this.#client(afterWrite(client, message)) })
    return effects
  }

  #end(message: EndMessage, client: Client, coordinator: number): Effect[] {
    const { commit, partitions, connection } = message
    const { state, result } =
      partitions === undefined
        ? this.#coordinators.end(coordinator, message, commit, connection)
        : this.#coordinators.endLibrary(coordinator, message, commit, partitions)
    if (isRetriable(result)) return [{ coordinator: state }]
    const lost = { coordinator: state, isConsumed: connection !== undefined }
    const step = afterEnd(client, message, result, this.#bounds)
    return step === undefined ? [lost] : [lost, { ...lost, ...this.#effectOf(step) }]
  }

  #timeOut(state: State): State {
    const coordinator = state[COORDINATOR] as number
    return this.#apply(state, { coordinator: this.#once(`timeout ${coordinator}`, () => this.#coordinators.timeOut(coordinator)) })
  }

  #complete(state: State): State {
    const coordinator = state[COORDINATOR] as number
    const ending = this.#once(`ending ${coordinator}`, () => this.#coordinators.ending(coordinator))
    if (ending?.partitions.every((partition) => (state[CONFIRMED] as number) & (1 << partition)) !== true) return state
    return this.#apply(state, { coordinator: this.#once(`complete ${coordinator}`, () => this.#coordinators.complete(coordinator)) })
  }

  #inquire(state: State, partition: number): State {
    const [coordinator, log] = [state[COORDINATOR] as number, state[LOGS + partition] as number]
    const open = this.#partitions.oldestOpen(log)
    if (open === undefined || state[RESOLUTIONS + partition] !== NONE) return state
    const [next, resolution] = this.#once(`inquiry ${coordinator} ${partition} ${log}`, () => {
      const handled = this.#coordinators.resolve(coordinator, open, partition)
      const result = handled.result as Resolution
      return [handled.state, result.pending ? NONE : this.#resolutions.add(JSON.stringify(result), () => result)] as const
    })
    return this.#apply(state.with(RESOLUTIONS + partition, resolution), { coordinator: next })
  }

  #applyResolution(state: State, partition: number): State {
    const [log, resolution] = [state[LOGS + partition] as number, state[RESOLUTIONS + partition] as number]
    if (resolution === NONE) return state
    const next = this.#once(`resolution ${log} ${resolution}`, () =>
      this.#partitions.applyResolution(log, this.#resolutions.get(resolution)),
    )
    return this.#apply(state, { partition, log: next })
  }

  #apply(state: State, { client, coordinator, partition = 0, log, sent = [] }: Effect): number[] {
    const next = [...state]
    if (client !== undefined) next[CLIENT] = client
    if (log !== undefined && log !== state[LOGS + partition]) {
      next[LOGS + partition] = log
      // A partition ignores a resolution unless the transaction that it has asked about is still open.
      const [before, after] = [state[LOGS + partition] as number, log].map((one) => this.#partitions.oldestOpen(one)?.firstOffset)
      if (before !== after) next[RESOLUTIONS + partition] = NONE
    }
    for (const message of sent) addMessage(next, message)
    if (coordinator !== undefined && coordinator !== state[COORDINATOR]) {
      const markers = this.#markersOf(coordinator)
      if (markers[0] !== this.#markersOf(state[COORDINATOR] as number)[0]) next[CONFIRMED] = 0
      next[COORDINATOR] = coordinator
      for (const message of markers) addMessage(next, message)
    }
    return next
  }

  /** The messages that the coordinator is sending. */
  #markersOf(coordinator: number): readonly number[] {
    return this.#once(`markers ${coordinator}`, () => {
      const ending = this.#coordinators.ending(coordinator)
      if (ending === undefined) return []
      const { producerId, epoch, nextEpoch, number, committed } = ending.marker
      const marker = { producerId, epoch, nextEpoch, number, committed }
      return ending.partitions.map((partition) => this.#message({ kind: 'marker', partition, marker }))
    })
  }

  #effectOf({ client, sent }: ClientStep): Effect {
    return { client: this.#client(client), sent: sent.map((message) => this.#message(message)) }
  }

  #client(client: Client): number {
    return this.#clients.add(JSON.stringify(client), () => client)
  }

  #message(message: Message): number {
    return this.#messages.add(JSON.stringify(message), () => message)
  }

  #event(text: string): number {
    return this.#events.add(text, () => text)
  }

  /** Memoizes a computation. Most of them depend on a small part of the state, and so recur in many states. */
  #once<Result>(key: string, compute: () => Result): Result {
    const known = this.#results.get(key)
    if (known !== undefined || this.#results.has(key)) return known as Result
    const result = compute()
    this.#results.set(key, result)
    return result
  }
}

function addMessage(state: number[], message: number): void {
  let at = MESSAGES
  while (at < state.length && (state[at] as number) < message) at++
  if (state[at] !== message) state.splice(at, 0, message)
}

function isRetriable(result: unknown): boolean {
  return TidemarkError.is(result) && result.retriable
}
