/** A private RabbitMQ server on loopback, which `.ci/install-rabbitmq` installs. It is killed when this process exits. */
import { spawn } from 'node:child_process'
import { existsSync, mkdirSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { reservePorts } from './ports.ts'

const PREFIX = join(import.meta.dirname, '../../.rabbitmq')

/** Kills its own process group when the server exits or standard input closes. */
const SUPERVISOR = 'epmd & ("$1"; kill -KILL 0) & read -r _; kill -KILL 0'

/** One scheduler runs the queues and channels in turn, so that none falls behind on a busy machine. Idle schedulers do not spin. */
const ERLANG_FLAGS = '+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none -start_epmd false'

/** Resolves with the server's URL. */
export async function startRabbitMq(directory: string): Promise<string> {
  return (await startRabbitMqNode(directory, {})).url
}

/** `overrides` replaces environment variables of the server. `pid` is an ancestor of all its processes. */
export async function startRabbitMqNode(directory: string, overrides: NodeJS.ProcessEnv): Promise<{ url: string; pid: number }> {
  const program = join(PREFIX, 'lib/rabbitmq/sbin/rabbitmq-server')
  if (!existsSync(program)) throw new Error('RabbitMQ is not installed; run .ci/install-rabbitmq')
  const port = await reservePorts(3)
  mkdirSync(directory)
  const env = {
    PATH: [join(PREFIX, 'bin'), process.env['PATH']].join(delimiter),
    HOME: directory,
    LANG: 'C.UTF-8',
    ERL_EPMD_ADDRESS: '127.0.0.1',
    ERL_EPMD_PORT: String(port + 1),
    ERL_FLAGS: '-kernel inet_dist_use_interface {127,0,0,1}',
    RABBITMQ_NODENAME: 'comparison@localhost',
    RABBITMQ_NODE_IP_ADDRESS: '127.0.0.1',
    RABBITMQ_NODE_PORT: String(port),
    RABBITMQ_DIST_PORT: String(port + 2),
    RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: ERLANG_FLAGS,
    RABBITMQ_MNESIA_BASE: directory,
    RABBITMQ_LOG_BASE: directory,
    RABBITMQ_CONFIG_FILE: join(directory, 'none'),
    RABBITMQ_ENABLED_PLUGINS_FILE: join(directory, 'plugins'),
    ...overrides,
  }
  const child = spawn('/bin/sh', ['-c', SUPERVISOR, 'sh', program], {
    cwd: directory,
    env,
    detached: true,
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  process.prependListener('exit', () => child.signalCode === null && process.kill(-(child.pid as number), 'SIGKILL'))
  let output = ''
  for await (const line of createInterface(child.stdout)) {
    if (line.includes('completed with')) return { url: `amqp://127.0.0.1:${port}`, pid: child.pid as number }
    output += `${line}\n`
  }
  throw new Error(`RabbitMQ did not start:\n${output}`)
}
