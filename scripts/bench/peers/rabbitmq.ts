/** RabbitMQ with quorum queues, which fsync before they confirm a publish. */
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { freePort } from '../../../test/support/node-process.ts'
import { outputOf, type Peer, ServerProcess } from './peer.ts'

/** The server script itself. Debian's wrapper command is bypassed, because it would require a dedicated user. */
const PROGRAM = '/usr/lib/rabbitmq/bin/rabbitmq-server'

/** A RabbitMQ server process. Stopping it also stops epmd, the Erlang port mapper that the server starts. */
class RabbitProcess extends ServerProcess {
  readonly #environment: Readonly<Record<string, string>>

  constructor(environment: Readonly<Record<string, string>>) {
    super('env', ...Object.entries(environment).map(([name, value]) => `${name}=${value}`), PROGRAM)
    this.#environment = environment
  }

  override async stop(): Promise<void> {
    await super.stop()
    spawnSync('epmd', ['-kill'], { env: { ...process.env, ...this.#environment } })
  }
}

export const rabbitmq: Peer = {
  name: 'RabbitMQ',
  version: () => (existsSync(PROGRAM) ? /Version: (\d+\.\d+\.\d+)/.exec(outputOf('dpkg', '-s', 'rabbitmq-server') ?? '')?.[1] : undefined),
  syncing: 'quorum queues',
  async prepare(directory) {
    const [port, distributionPort, epmdPort] = await Promise.all([freePort(), freePort(), freePort()])
    const environment = {
      HOME: directory,
      ERL_EPMD_ADDRESS: '127.0.0.1',
      ERL_EPMD_PORT: String(epmdPort),
      RABBITMQ_NODENAME: 'bench@localhost',
      RABBITMQ_NODE_IP_ADDRESS: '127.0.0.1',
      RABBITMQ_NODE_PORT: String(port),
      RABBITMQ_DIST_PORT: String(distributionPort),
      RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: '-kernel inet_dist_use_interface {127,0,0,1}',
      RABBITMQ_MNESIA_BASE: directory,
      RABBITMQ_LOG_BASE: directory,
      RABBITMQ_CONFIG_FILE: `${directory}/none`,
      RABBITMQ_ENABLED_PLUGINS_FILE: `${directory}/plugins`,
      RABBITMQ_PID_FILE: `${directory}/pid`,
    }
    return { port, start: () => new RabbitProcess(environment) }
  },
}
