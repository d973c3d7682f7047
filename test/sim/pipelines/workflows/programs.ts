/** Generates the programs of runs, and interprets them in memory. It imports nothing from the product. */
import { type Chance, pick, pickWeighted } from '../../../support/random.ts'

export const EVENT_NAMES = ['e0', 'e1', 'e2', 'e3', 'e4', 'e5']

/**
 * `wait` waits for an event with a timeout, and `race` races it against a sleep or a step. Both wait again if the event has lost, so their
 * value is always the event's. A `changed` node has other steps in each deployment, or the same ones in another order.
 */
export type Node = { readonly name: string } & (
  | { readonly kind: 'step'; readonly failures: number; readonly ms: number; readonly hasUndo: boolean }
  | { readonly kind: 'sleep' | 'detached'; readonly ms: number }
  | { readonly kind: 'wait' | 'race'; readonly event: string; readonly ms: number; readonly signalMs: number }
  | { readonly kind: 'all' | 'branch'; readonly parts: readonly (readonly Node[])[] }
  | { readonly kind: 'child'; readonly program: Program }
  | { readonly kind: 'send' | 'job' | 'caught' | 'changed' }
)

export interface Program {
  /** Unique among all programs of a seed. It begins the names of the program's nodes. */
  readonly name: string
  readonly nodes: readonly Node[]
  /** `cancel` sleeps until it is cancelled, and a program continues as that. */
  readonly end: 'return' | 'reject' | 'cancel' | Program
}

const WEIGHTS = { step: 7, sleep: 1, detached: 1, wait: 2, race: 2, all: 3, branch: 1, child: 1.5, send: 2, job: 1, caught: 1, changed: 2 }
const KINDS = Object.entries(WEIGHTS).map(([kind, weight]) => ({ kind: kind as Node['kind'], weight }))

/** `events` are the names that the run has not used yet. */
export function programOf(chance: Chance, name: string, events = [...EVENT_NAMES], depth = 0): Program {
  const end = pick(chance, depth > 0 ? ['return', 'return', 'reject'] : ['return', 'return', 'continue', 'reject', 'cancel'])
  const ms = (): number => pick(chance, [0, 0, 1, 3, 20, 200])
  let count = 0
  const nodesOf = (level: number): Node[] => Array.from({ length: pick(chance, level === 0 ? [3, 4, 6] : [1, 2]) }, () => nodeOf(level))
  const nodeOf = (level: number): Node => {
    const [{ kind }, own] = [pickWeighted(chance, KINDS), `${name}.${count++}`]
    if (kind === 'step') return { name: own, kind, failures: pick(chance, [0, 0, 0, 1, 2]), ms: ms(), hasUndo: chance() < 0.5 }
    if (kind === 'sleep' || (kind === 'detached' && end === 'return')) return { name: own, kind, ms: ms() }
    if ((kind === 'wait' || kind === 'race') && events.length > 0)
      return { name: own, kind, event: events.pop() as string, ms: ms(), signalMs: pick(chance, [-1, ms(), ms()]) }
    if ((kind === 'all' || kind === 'branch') && level < 2) return { name: own, kind, parts: [nodesOf(level + 1), nodesOf(level + 1)] }
    if (kind === 'child' && depth === 0) return { name: own, kind, program: programOf(chance, `${own}c`, [], 1) }
    if (kind === 'send' || kind === 'job' || kind === 'caught' || kind === 'changed') return { name: own, kind }
    return nodeOf(level)
  }
  const nodes = nodesOf(depth)
  return { name, nodes, end: end === 'continue' ? programOf(chance, `${name}n`, events, 1) : (end as 'return') }
}

/** Combines the value so far with the next one. */
export function mix(value: number, next: unknown): number {
  return String(next)
    .split('')
    .reduce((sum, char) => (Math.imul(sum, 31) + char.charCodeAt(0)) >>> 0, value)
}

/** What a run does, with its children and continuations. */
export class Effects {
  readonly steps: string[] = []
  readonly records: string[] = []
  readonly jobs: string[] = []
  /** For each program that is undone, the steps with an undo, by the top-level node that has them. */
  readonly undos = new Map<string, string[][]>()
}

/** Returns the program's result, or how it has ended. */
export function interpret({ name, nodes, end }: Program, effects: Effects): number | 'failed' | 'cancelled' {
  const undos: string[][] = []
  const valueOf = (value: number, node: Node): number => {
    const own = mix(value, node.name)
    if (node.kind === 'step' || node.kind === 'detached') effects.steps.push(node.name)
    if (node.kind === 'step' && node.hasUndo) undos.at(-1)?.push(node.name)
    if (node.kind === 'send') effects.records.push(`${node.name} ${value}`)
    if (node.kind === 'job') effects.jobs.push(`${node.name} ${value}`)
    if (node.kind === 'all') return node.parts.map((part) => part.reduce(valueOf, value)).reduce(mix)
    if (node.kind === 'branch') return (node.parts[value % 2] as Node[]).reduce(valueOf, value)
    if (node.kind === 'child') return mix(value, interpret(node.program, effects))
    return own
  }
  const result = nodes.reduce((value, node) => (undos.push([]), valueOf(value, node)), 1)
  if (typeof end === 'object') return interpret(end, effects)
  if (end !== 'return') effects.undos.set(name, undos)
  return end === 'return' ? result : end === 'reject' ? 'failed' : 'cancelled'
}
