/** The nodes of a scenario, their in-flight messages and the output lines. */
import type { Message } from '../../../../controller/raft/messages.ts'
import type { RaftEvent, Ready } from '../../../../controller/raft/raw-node.ts'
import { type NodeOptions, TestNode } from '../network.ts'
import { describeEvent, describeMessage, describeReady } from './describe.ts'

/** A scenario that exceeds this limit is treated as an infinite loop. */
const DELIVERIES_MAX = 10_000

interface ScriptNode {
  readonly node: TestNode
  /** If true, the node's pending work (each `Ready`) is processed only when the scenario steps it manually. */
  isStopped: boolean
  /** The `Ready` that is being processed. */
  ready: Ready | undefined
  isWritten: boolean
}

export class ScriptCluster {
  readonly lines: string[] = []
  readonly #nodes = new Map<number, ScriptNode>()
  readonly #cut = new Set<string>()
  #wire: Message[] = []
  /** Disables automatic message delivery and snapshot status reports. */
  isHeld = false

  add(id: number, options: NodeOptions): void {
    const trace = (event: RaftEvent): void => this.#say(describeEvent(event))
    this.#nodes.set(id, { node: new TestNode({ ...options, id, trace }), isStopped: false, ready: undefined, isWritten: false })
  }

  get nodes(): readonly TestNode[] {
    return [...this.#nodes.values()].map(({ node }) => node)
  }

  node(id: number): TestNode {
    return this.#of(id).node
  }

  cut(a: number, b: number): void {
    this.#cut.add(`${a}>${b}`).add(`${b}>${a}`)
  }

  heal(): void {
    this.#cut.clear()
  }

  /** Pauses or resumes the automatic processing of a node's Raft output (`Ready`). A paused node still receives messages. */
  stop(id: number, isStopped: boolean): void {
    this.#of(id).isStopped = isStopped
  }

  /** Runs one step of a paused driver. */
  drive(id: number, step: string): void {
    const at = this.#of(id)
    if (step === 'ready') {
      at.ready = at.node.raw.ready()
      this.#wire.push(...at.ready.messages)
      this.#say(`${id} takes ${describeReady(at.ready)}`)
    } else if (step === 'write') this.#write(at)
    else this.#advance(at)
  }

  /** Kills the node and restarts it from its persisted state. */
  crash(id: number): void {
    const at = this.#of(id)
    at.ready = undefined
    at.isWritten = false
    at.isStopped = false
    at.node.restart()
  }

  /** Runs until no messages are left. */
  settle(): void {
    for (let count = 0; ; count++) {
      if (count > DELIVERIES_MAX) throw new Error('the nodes do not come to rest')
      for (const at of this.#nodes.values()) if (!at.isStopped) this.#work(at)
      if (this.isHeld || this.#wire.length === 0) return
      this.#arrive(this.#wire.shift() as Message)
    }
  }

  /** Delivers or drops up to `count` in-flight messages, optionally filtered by `from` and `to`. */
  deliver(isLost: boolean, count: number, from: number | undefined, to: number | undefined): void {
    const chosen = this.#wire
      .filter((message) => (from ?? message.from) === message.from && (to ?? message.to) === message.to)
      .slice(0, count)
    this.#wire = this.#wire.filter((message) => !chosen.includes(message))
    for (const message of chosen) {
      if (isLost) this.#say(`${describeMessage(message)} (lost)`)
      else this.#arrive(message)
    }
  }

  #arrive(message: Message): void {
    const { from, to, type } = message
    const target = this.#nodes.get(to)
    const isLost = this.#cut.has(`${from}>${to}`) || target === undefined
    this.#say(`${describeMessage(message)}${isLost ? ' (lost)' : ''}`)
    if (!isLost) {
      target.node.raw.step(message)
      if (!target.isStopped) this.#work(target)
    }
    if (type === 'snapshot' && !this.isHeld) this.node(from).raw.reportSnapshot(to, !isLost)
  }

  /** Runs the driver loop until there is no more work. */
  #work(at: ScriptNode): void {
    for (;;) {
      if (at.ready === undefined) {
        if (!at.node.raw.hasReady()) return
        at.ready = at.node.raw.ready()
        this.#wire.push(...at.ready.messages)
      }
      if (!at.isWritten) this.#write(at)
      this.#advance(at)
    }
  }

  #write(at: ScriptNode): void {
    const { node, ready } = at
    if (ready === undefined || at.isWritten) throw new Error('there is nothing to be written')
    at.isWritten = true
    if (ready.snapshot !== undefined) node.storage.applySnapshot(ready.snapshot)
    node.storage.append(ready.entries)
    if (ready.hardState !== undefined) node.storage.setHardState(ready.hardState)
    this.#wire.push(...ready.messagesAfterPersist)
  }

  #advance(at: ScriptNode): void {
    const { node, ready } = at
    if (ready === undefined || !at.isWritten) throw new Error('nothing was written')
    for (const { index, context } of ready.readStates) this.#say(`${node.id} may answer the read ${context} at ${index}`)
    for (const entry of ready.committedEntries) if (entry.type === 'confChange') node.raw.applyConfChange(entry.change)
    at.ready = undefined
    at.isWritten = false
    node.raw.advance()
  }

  #of(id: number): ScriptNode {
    const at = this.#nodes.get(id)
    if (at === undefined) throw new Error(`no node ${id}`)
    return at
  }

  #say(line: string | undefined): void {
    if (line !== undefined) this.lines.push(line)
  }
}
