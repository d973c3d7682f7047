/** A cluster of node processes, three by default, for scripts and tests that stop, pause and kill them. */
import { join } from 'node:path'
import { nodeCountFor } from '../../controller/metadata/machines.ts'
import { MachineProcess } from './machine-process.ts'
import { NodeProcess } from './node-process.ts'
import { reservePorts } from './ports.ts'

export class ClusterProcess {
  /** The node with id n is at index n - 1. */
  readonly nodes: readonly NodeProcess[]

  private constructor(nodes: readonly NodeProcess[]) {
    this.nodes = nodes
  }

  /**
   * Starts `count` nodes with their data under `directory`, and resolves when all are ready. `environment` holds node settings as
   * environment variables. `program` replaces the `tidemark` executable.
   */
  static async start(
    directory: string,
    count = 3,
    environment: Readonly<Record<string, string>> = {},
    program?: string,
  ): Promise<ClusterProcess> {
    const cluster = await ClusterProcess.prepare(
      directory,
      Array.from({ length: count }, () => '127.0.0.1'),
      environment,
    )
    if (program !== undefined) for (const node of cluster.nodes) node.program = program
    return cluster.start()
  }

  /** Creates one node per host, or with `TIDEMARK_CORES` one machine, without starting them. */
  static async prepare(
    directory: string,
    hosts: readonly string[],
    environment: Readonly<Record<string, string>>,
  ): Promise<ClusterProcess> {
    const nodesPerMachine = nodeCountFor(Number(environment.TIDEMARK_CORES ?? 1))
    const Process = nodesPerMachine > 1 ? MachineProcess : NodeProcess
    const ports = await Promise.all(hosts.map(() => reservePorts(nodesPerMachine)))
    const voters = ports.map((port, at) => `${at + 1}@${hosts[at]}:${port}`).join(',')
    const nodes = ports.map(
      (port, at) =>
        new Process(
          port,
          join(directory, `node-${at + 1}`),
          [],
          { TIDEMARK_NODE_ID: String(at + 1), TIDEMARK_VOTERS: voters, ...environment },
          hosts[at],
        ),
    )
    return new ClusterProcess(nodes)
  }

  get addresses(): string[] {
    return this.nodes.map(({ address }) => address)
  }

  /** Starts all nodes. If one fails to start, the others are killed. */
  async start(): Promise<this> {
    try {
      await Promise.all(this.nodes.map((node) => node.start()))
      return this
    } catch (error) {
      await this.stop('SIGKILL')
      throw error
    }
  }

  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop(signal)))
  }
}
