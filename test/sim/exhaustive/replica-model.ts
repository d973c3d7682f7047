/**
 * The model of three replicas and their controller.
 *
 * A state consists of the three nodes (`replica-node.ts`), the metadata (`replica-images.ts`), the committed records (`replica-rules.ts`),
 * the in-flight ISR change and fetches, and a count of each bounded event such as crashes.
 *
 * Time passes only in a `wait` event, which simulates a delay longer than any timeout. The event is explored only where it changes a
 * leader's ISR proposal or high watermark. Skipping it elsewhere is safe, because it can still occur later.
 */
import type { RequestOf } from '../../../controller/requests/requests.ts'
import type { Model } from './breadth-first.ts'
import { Interned } from './interned.ts'
import type { ReplicaBounds } from './replica-bounds.ts'
import { Images, NODES } from './replica-images.ts'
import { describeInput, inputOf, kindOf } from './replica-input.ts'
import { type FetchRequest, type IsrResponse, Replicas, type Step, type View } from './replica-node.ts'
import { Commits, violationOf } from './replica-rules.ts'

const BUDGETS = ['records', 'proposals', 'crashes', 'fences', 'wipes'] as const
type Budget = (typeof BUDGETS)[number]

/** Indexes into the list of integers that represents a state. The three node states come first. */
const IMAGE = NODES.length
const COMMITS = IMAGE + 1
/** Index of the slot that holds the in-flight ISR change request or its response, or 0 for none. */
const CHANGE = COMMITS + 1
/**
 * Index of the first of three slots, one for each node's in-flight fetch. A slot holds the number of a request, the negated number of a
 * response, or 0 for none.
 */
const FETCHES = CHANGE + 1
const BUDGET_POSITIONS = Object.fromEntries(BUDGETS.map((budget, at) => [budget, FETCHES + NODES.length + at])) as Readonly<
  Record<Budget, number>
>

/** Descriptions of the controller's events, which are not inputs of a node. */
const CONTROLLER = [
  'the controller elects the preferred leader',
  'the controller handles the ISR proposal',
  'the controller handles the ISR proposal, and the response is lost',
  'the ISR response is dropped because its receiver has crashed',
] as const
const NODE_EVENTS = [
  'is fenced',
  'sends a heartbeat',
  'fetches',
  'proposes an ISR change',
  'fetches, and the response is lost',
  'fetches and receives the response',
] as const
const FIRST_NODE_EVENT = CONTROLLER.length
const FIRST_INPUT = FIRST_NODE_EVENT + NODE_EVENTS.length * NODES.length

const FLUSH = inputOf('flush')
const REVIEW = inputOf('review')
const WAIT = inputOf('wait')

interface Change {
  readonly request: RequestOf<'alterPartitions'>
  readonly proposal: IsrResponse['proposal']
  /** Number of the controller's response, or undefined while the request is in flight. */
  readonly decision: number | undefined
}

type Reach = (event: number, next: readonly number[], wrong?: string) => void

export class ReplicaModel implements Model {
  readonly roots: readonly (readonly number[])[]
  readonly #bounds: ReplicaBounds
  readonly #images: Images
  readonly #replicas: Replicas
  readonly #commits = new Commits()
  readonly #changes = new Interned<Change | undefined>()
  /** Cached results of applying an input to a node, by node state number and input number. */
  readonly #steps: Map<number, Step>[] = []

  constructor(bounds: ReplicaBounds) {
    this.#bounds = bounds
    this.#images = new Images(bounds)
    this.#replicas = new Replicas(this.#images)
    this.#changes.add('none', () => undefined)
    const nodes = NODES.map((id) => this.#replicas.begin(id))
    this.roots = [[...nodes, this.#images.first, this.#commits.none, 0, 0, 0, 0, ...BUDGETS.map(() => 0)]]
  }

  get nodeStates(): number {
    return this.#replicas.count
  }

  canonical(state: readonly number[]): readonly number[] {
    return state
  }

  expand(state: readonly number[], reachAny: Reach): void {
    const reach: Reach = (event, next, wrong) => this.#settle(event, next, wrong, reachAny)
    const image = state[IMAGE] as number
    for (const [node, nodeId] of NODES.entries()) {
      const view = this.#view(state, node)
      if (view.isUp) this.#expandUp(state, node, view, reach)
      else this.#start(state, node, reach)
      this.#decide(state, nodeEvent('is fenced', node), this.#images.fence(image, nodeId), reach, view.isUp ? 'fences' : undefined)
    }
    this.#expandChange(state, reach)
    this.#decide(state, CONTROLLER.indexOf('the controller elects the preferred leader'), this.#images.preferLeaders(image), reach)
  }

  violation(state: readonly number[]): string | undefined {
    const { minIsr, durability } = this.#bounds
    const image = state[IMAGE] as number
    const committed = this.#commits.get(state[COMMITS] as number)
    const views = NODES.map((_, node) => this.#view(state, node))
    return violationOf({
      views,
      partition: this.#images.partition(image),
      fenced: this.#images.fenced(image),
      committed,
      minIsr,
      durability,
    })
  }

  describeEvent(event: number): string {
    if (event < FIRST_NODE_EVENT) return CONTROLLER[event] as string
    const number = event < FIRST_INPUT ? event - FIRST_NODE_EVENT : event - FIRST_INPUT
    const what = Math.floor(number / NODES.length)
    return `node ${NODES[number % NODES.length]} ${event < FIRST_INPUT ? NODE_EVENTS[what] : describeInput(what)}`
  }

  describeState(state: readonly number[]): string {
    const nodes = NODES.map((_, node) => {
      const { nodeId, isUp, isLeader, leaderEpoch, highWatermark, records, flushedOffset, maximalIsr } = this.#view(state, node)
      const log = records.map(({ epoch, text }, offset) => `${epoch}${text}${offset < flushedOffset ? '' : '?'}`).join(' ')
      const role = isUp ? `${isLeader ? 'leads' : 'follows'} in epoch ${leaderEpoch}, hw=${highWatermark}` : 'is down,'
      return `      ${nodeId} ${role} log=[${log}]${isLeader ? ` isr=[${[...new Set(maximalIsr)].join(' ')}]` : ''}`
    })
    return [`      ${this.#images.describe(state[IMAGE] as number)}`, ...nodes].join('\n')
  }

  #expandUp(state: readonly number[], node: number, view: View, reach: Reach): void {
    const { nodeId, nodeEpoch, records, flushedOffset, isLeader, image } = view
    const current = state[IMAGE] as number
    if (image !== current) this.#do(state, node, inputOf('metadata', current), reach)
    this.#decide(state, nodeEvent('sends a heartbeat', node), this.#images.heartbeat(current, nodeId, nodeEpoch, image), reach)
    if (flushedOffset < records.length) this.#do(state, node, FLUSH, reach)
    if (this.#has('crashes', state))
      for (let end = flushedOffset; end <= records.length; end++) this.#do(this.#with(state, 'crashes'), node, inputOf('crash', end), reach)
    if (isLeader) {
      if (this.#has('records', state))
        this.#do(this.#with(state, 'records'), node, inputOf('append', state[BUDGET_POSITIONS.records]), reach)
      this.#do(state, node, REVIEW, reach)
      this.#wait(state, node, view, reach)
      this.#proposeIsr(state, node, view, reach)
    }
    this.#expandFetch(state, node, view, reach)
  }

  #wait(state: readonly number[], node: number, { pendingProposal, highWatermark }: View, reach: Reach): void {
    const after = this.#replicas.view(this.#step(state[node] as number, WAIT).next)
    if (after.pendingProposal !== pendingProposal || after.highWatermark !== highWatermark) this.#do(state, node, WAIT, reach)
  }

  #start(state: readonly number[], node: number, reach: Reach): void {
    const nodeId = NODES[node] as number
    for (const isWiped of this.#has('wipes', state) ? [false, true] : [false]) {
      const image = this.#images.register(state[IMAGE] as number, nodeId, isWiped)
      // The registration was rejected, or the leader epoch exceeds the bound.
      if (image === state[IMAGE] || this.#exceedsEpochBound(image)) continue
      const before = isWiped ? this.#with(state, 'wipes') : [...state]
      before[IMAGE] = image
      this.#do(before, node, inputOf(isWiped ? 'startEmpty' : 'start', image), reach)
    }
  }

  #expandFetch(state: readonly number[], node: number, { fetch }: View, reach: Reach): void {
    if (!this.#bounds.areFetchesSlow) {
      if (fetch !== 0) this.#fetchAtOnce(state, node, fetch, reach)
      return
    }
    const inFlight = state[FETCHES + node] as number
    if (inFlight < 0) this.#do(withFetch(state, node, 0), node, inputOf('fetchResponse', -inFlight), reach, true)
    if (inFlight > 0) this.#serveFetch(state, node, inFlight, reach)
    // The follower fetches again if its request has changed or no response arrives.
    if (fetch !== 0 && fetch !== inFlight) reach(nodeEvent('fetches', node), withFetch(state, node, fetch))
  }

  #fetchAtOnce(state: readonly number[], node: number, fetch: number, reach: Reach): void {
    this.#serveFetch(state, node, fetch, (_event, next, wrong) => {
      const response = -(next[FETCHES + node] as number)
      const served = withFetch(next, node, 0)
      // Explore the loss of the response only if the request changed the leader's state or violated an invariant.
      if (wrong !== undefined || served.some((number, at) => number !== state[at]))
        reach(nodeEvent('fetches, and the response is lost', node), served, wrong)
      if (wrong === undefined)
        this.#do(served, node, inputOf('fetchResponse', response), (_input, after, broken) =>
          reach(nodeEvent('fetches and receives the response', node), after, broken),
        )
    })
  }

  /** The leader serves the fetch request of `node`. */
  #serveFetch(state: readonly number[], node: number, fetch: number, reach: Reach): void {
    const leader = (this.#replicas.requests.get(fetch) as FetchRequest).to - 1
    if (!this.#view(state, leader).isUp) return
    const input = inputOf('fetch', fetch)
    const { response } = this.#step(state[leader] as number, input)
    this.#do(withFetch(state, node, -response), leader, input, reach, true)
  }

  #proposeIsr(state: readonly number[], node: number, { nodeId, nodeEpoch, pendingProposal }: View, reach: Reach): void {
    if (pendingProposal === undefined || state[CHANGE] !== 0 || !this.#has('proposals', state)) return
    const { leaderEpoch, partitionEpoch, isr } = pendingProposal
    const { topicId } = this.#images.topic(this.#images.first)
    const partitions = [{ topicId, partition: 0, leaderEpoch, partitionEpoch, isr: isr.map((member) => ({ ...member })) }]
    const change: Change = { request: { clusterId: '', nodeId, nodeEpoch, partitions }, proposal: pendingProposal, decision: undefined }
    reach(nodeEvent('proposes an ISR change', node), this.#withChange(this.#with(state, 'proposals'), change))
  }

  #expandChange(state: readonly number[], reach: Reach): void {
    const change = this.#changes.get(state[CHANGE] as number)
    if (change === undefined) return
    const { request, proposal, decision } = change
    if (decision !== undefined) {
      const node = request.nodeId - 1
      const after = this.#withChange(state, undefined)
      if (this.#view(state, node).nodeEpoch === request.nodeEpoch) this.#do(after, node, inputOf('isrResponse', decision), reach, true)
      else reach(CONTROLLER.indexOf('the ISR response is dropped because its receiver has crashed'), after)
      return
    }
    const { next, result } = this.#images.alter(state[IMAGE] as number, request)
    if (this.#exceedsEpochBound(next)) return
    const after = this.#withChange(state, undefined)
    after[IMAGE] = next
    reach(CONTROLLER.indexOf('the controller handles the ISR proposal, and the response is lost'), after)
    const response = { proposal, result }
    const number = this.#replicas.decisions.add(JSON.stringify(response), () => response)
    reach(CONTROLLER.indexOf('the controller handles the ISR proposal'), this.#withChange(after, { ...change, decision: number }))
  }

  #decide(state: readonly number[], event: number, image: number, reach: Reach, budget?: Budget): void {
    if (image === state[IMAGE] || this.#exceedsEpochBound(image) || (budget !== undefined && !this.#has(budget, state))) return
    const after = budget === undefined ? [...state] : this.#with(state, budget)
    after[IMAGE] = image
    reach(event, after)
  }

  /**
   * Completes an event: delivers pending metadata and flushes the logs, unless the search is configured to delay these. Passes the
   * resulting state to `reach`.
   */
  #settle(event: number, next: readonly number[], wrong: string | undefined, reach: Reach): void {
    let state = next
    let broken = wrong
    const follow = (node: number, input: number): void =>
      this.#do(state, node, input, (_event, after, rule) => {
        state = after
        broken ??= rule
      })
    for (const node of NODES.keys()) {
      const { isUp, image } = this.#view(state, node)
      if (!this.#bounds.delaysMetadata && isUp && image !== state[IMAGE]) follow(node, inputOf('metadata', state[IMAGE]))
      const { records, flushedOffset } = this.#view(state, node)
      if (!this.#bounds.delaysFlushes && isUp && flushedOffset < records.length) follow(node, FLUSH)
    }
    reach(event, state, broken)
  }

  /**
   * Applies an input to a node and passes the resulting state to `reach`. An input without effect is skipped, unless the caller has already
   * changed the state (`hasChanged`).
   */
  #do(state: readonly number[], node: number, input: number, reach: Reach, hasChanged = false): void {
    const member = state[node] as number
    const step = this.#step(member, input)
    if (step.next === member && step.wrong === undefined && !hasChanged) return
    const before = this.#replicas.view(member)
    const view = this.#replicas.view(step.next)
    const commits = this.#commits.after(state[COMMITS] as number, view)
    const after = [...state]
    after[node] = step.next
    after[COMMITS] = commits.next
    const isLower = view.isUp && before.isUp && view.highWatermark < before.highWatermark
    const wrong = step.wrong ?? commits.wrong ?? (isLower ? `the high watermark of node ${view.nodeId} decreased` : undefined)
    // A crashed node has no fetch in flight.
    if (kindOf(input) === 'crash') after[FETCHES + node] = 0
    reach(FIRST_INPUT + input * NODES.length + node, after, wrong)
  }

  #step(member: number, input: number): Step {
    const known = (this.#steps[member] ??= new Map())
    const before = known.get(input)
    if (before !== undefined) return before
    const step = this.#replicas.step(member, input)
    known.set(input, step)
    return step
  }

  #exceedsEpochBound(image: number): boolean {
    return this.#images.partition(image).leaderEpoch > this.#bounds.leaderEpochMax
  }

  #view(state: readonly number[], node: number): View {
    return this.#replicas.view(state[node] as number)
  }

  #withChange(state: readonly number[], change: Change | undefined): number[] {
    const after = [...state]
    after[CHANGE] = change === undefined ? 0 : this.#changes.add(JSON.stringify(change), () => change)
    return after
  }

  #with(state: readonly number[], budget: Budget): number[] {
    const after = [...state]
    after[BUDGET_POSITIONS[budget]] = (state[BUDGET_POSITIONS[budget]] as number) + 1
    return after
  }

  #has(budget: Budget, state: readonly number[]): boolean {
    return (state[BUDGET_POSITIONS[budget]] as number) < this.#bounds[budget]
  }
}

function nodeEvent(what: (typeof NODE_EVENTS)[number], node: number): number {
  return FIRST_NODE_EVENT + NODE_EVENTS.indexOf(what) * NODES.length + node
}

function withFetch(state: readonly number[], node: number, fetch: number): number[] {
  const after = [...state]
  after[FETCHES + node] = fetch
  return after
}
