/** An operator who restarts the damaged node when it exits, after doing what its error message says and nothing else. */
import { ERRORS, TidemarkError } from '../../protocol/errors.ts'
import type { SimCluster } from '../sim/cluster.ts'
import { Broken, must } from '../sim/oracles.ts'
import { reasonOf } from '../sim/trace.ts'
import { isNative } from './native-files.ts'
import { DAMAGED, installTree, simulatedTree } from './states.ts'
import { DATA, filterTree, type Tree } from './tree.ts'

const REFUSALS_MAX = 3
const SCRUB_PERIOD_MS = 200

interface Remedy {
  /** The file or folder to move away. */
  readonly moves: string | undefined
  readonly joins: boolean
  /** Whether the only controller must restore its Raft store from a backup. */
  readonly restores: boolean
}

/** Parses the remedy in an error. Throws if it names none. */
export function remedyOf({ code, message }: TidemarkError): Remedy {
  const text = `${message} ${ERRORS[code].help}`
  const remedy = {
    moves: /move (\S+) away/.exec(text)?.[1],
    joins: text.includes('`join`'),
    restores: text.includes(`restore all of ${DATA}/controller`),
  }
  must(remedy.moves !== undefined || remedy.joins, `the node exits without naming a remedy: ${code}: ${message}`)
  return remedy
}

export class Operator {
  /** The errors with which the damaged node has exited. */
  readonly refusals: TidemarkError[] = []
  readonly #cluster: SimCluster
  readonly #damaged: Tree
  readonly #backup: Tree
  readonly #recoveryWaitMs: number

  constructor(cluster: SimCluster, damaged: Tree, backup: Tree, recoveryWaitMs: number) {
    this.#recoveryWaitMs = recoveryWaitMs
    this.#cluster = cluster
    this.#damaged = damaged
    this.#backup = backup
  }

  start(...nodeIds: number[]): void {
    for (const nodeId of nodeIds)
      this.#cluster.node(nodeId).start({ recoveryWaitMs: this.#recoveryWaitMs, scrubPeriodMs: nodeId === DAMAGED ? SCRUB_PERIOD_MS : 0 })
  }

  /** Advances virtual time until `isTrue` holds, and applies remedies meanwhile. Returns false after `timeoutMs`. */
  async until(isTrue: () => boolean, timeoutMs: number): Promise<boolean> {
    const cluster = this.#cluster
    for (const untilMs = cluster.time.nowMs + timeoutMs; !isTrue();) {
      if (cluster.time.nowMs >= untilMs) return false
      await cluster.advance(50)
      for (const { nodeId, life } of cluster.nodes) {
        if (life?.failure === undefined) continue
        if (nodeId !== DAMAGED) throw new Broken(`the intact node ${nodeId} exits: ${reasonOf(life.failure)}`)
        await this.#applyRemedy(TidemarkError.from(life.failure))
      }
    }
    return true
  }

  async #applyRemedy(error: TidemarkError): Promise<void> {
    must(this.refusals.push(error) <= REFUSALS_MAX, `the remedy does not help: ${error.message}`)
    const node = this.#cluster.node(DAMAGED)
    const others = this.#cluster.nodes.filter((other) => other !== node).map(({ nodeId }) => nodeId)
    const { moves, joins, restores } = remedyOf(error)
    if (moves === `${DATA}/controller`) {
      const isStore = (path: string): boolean => path.startsWith('controller/')
      const kept = filterTree(this.#damaged, (path) => isNative(path) && !isStore(path))
      const restored = restores && others.length === 0 ? filterTree(this.#backup, isStore) : []
      await installTree(node, new Map([...(await simulatedTree(node)), ...kept, ...restored]))
    } else if (moves !== undefined) await node.disk.files.removeTree(moves)
    if (joins) node.join = others
    this.start(DAMAGED)
  }
}
