/** A node in a child process, for scripts and tests that stop and kill it. */
import { reservePorts } from './ports.ts'
import { StartedProcess } from './started-process.ts'
import { PROGRAM, programOf } from './program.ts'

/** Default timeout for a node to become ready. */
const READY_TIMEOUT_MS = 120_000

export class NodeProcess extends StartedProcess {
  readonly port: number
  readonly host: string
  #arguments: readonly string[]
  /** Node settings as environment variables. Changes apply at the next start. */
  environment: Readonly<Record<string, string>>
  /** A command prefix for starting the node, such as `prlimit --nofile=120`. Changes apply at the next start. */
  wrapper: readonly string[] = []
  /**
   * The scheme for HTTP requests to the node. Set it to `https` if the node requires TLS; this process must then trust the node's
   * certificate.
   */
  scheme: 'http' | 'https' = 'http'

  /** Configures a node without starting it. `environment` holds node settings as environment variables. */
  constructor(
    port: number,
    dataDir: string,
    extra: readonly string[] = [],
    environment: Readonly<Record<string, string>> = {},
    host = '127.0.0.1',
  ) {
    super()
    this.port = port
    this.host = host
    this.environment = environment
    this.#arguments = [PROGRAM, 'serve', '--listen', `${host}:${port}`, '--data-dir', dataDir, ...extra]
  }

  /** Creates a node that gets all settings, including its listen address, from the environment. Does not start it. */
  static fromEnvironment(port: number, environment: Readonly<Record<string, string>>): NodeProcess {
    const node = new NodeProcess(port, '', [], environment)
    node.#arguments = [PROGRAM, 'serve']
    return node
  }

  /** Starts a node on a free port and waits until it is ready. */
  static async start(
    dataDir: string,
    extra: readonly string[] = [],
    environment: Readonly<Record<string, string>> = {},
  ): Promise<NodeProcess> {
    const node = new NodeProcess(await freePort(), dataDir, extra, environment)
    await node.start()
    return node
  }

  /** Runs the node from another source tree, such as an older version. Applies at the next start. */
  set sources(root: string) {
    this.program = programOf(root)
  }

  /** Runs the node with another executable. Applies at the next start. */
  set program(path: string) {
    this.#arguments = [path, ...this.#arguments.slice(1)]
  }

  get address(): string {
    return `${this.host}:${this.port}`
  }

  /** Starts the node again on the same port. Resolves when it is ready. */
  async start(): Promise<void> {
    this.launch()
    await this.untilReady()
  }

  /** Starts the node without waiting for it. */
  launch(): void {
    this.spawn([...this.wrapper, process.execPath, ...this.#arguments], this.environment, 'ignore')
  }

  /** Reads a metric without labels from the node's `/metrics`. */
  async metric(name: string): Promise<number> {
    const text = await (await fetch(`${this.scheme}://${this.address}/metrics`)).text()
    return Number(new RegExp(`^${name} (\\S+)$`, 'm').exec(text)?.[1])
  }

  async untilReady(timeoutMs = READY_TIMEOUT_MS): Promise<void> {
    if (this.pid < 0) throw new Error('the node was not started')
    const deadlineMs = performance.now() + timeoutMs
    while (performance.now() < deadlineMs) {
      if (!this.isRunning) throw new Error(`the node ended before it was ready (${(await this.ended()) ?? 'by a signal'}): ${this.stderr}`)
      const isReady = await fetch(`${this.scheme}://${this.address}/readyz`).then(
        (response) => response.ok,
        () => false,
      )
      if (isReady) return
      await new Promise((resolve) => setTimeout(resolve, 10))
    }
    throw new Error(`the node was not ready after ${timeoutMs} ms: ${this.stderr}`)
  }
}

/** Returns a port for a node or another server. It stays reserved until this process exits. */
export function freePort(): Promise<number> {
  return reservePorts(1)
}
