/** Compares the frames that two servers send during a seeded STOMP sequence. The texts of errors are not compared. */
import { pick, streamOf } from '../../support/random.ts'
import { StompClient, type StompFrame, type StompHeaders } from '../../support/stomp-client.ts'
import { StompSequence } from './stomp-sequence.ts'

export interface StompServer {
  /** AMQP URLs. Each connection uses another one. */
  readonly urls: readonly string[]
  /** By default, that of the URL. */
  readonly stompPort?: number
}

const VERSIONS = [undefined, '1.0,1.1', '1.1,1.2', '1.2']
const HEARTBEATS = [undefined, '0,10', '600000,5000']
/** Only the presence of these headers is compared. */
const OPAQUE = ['server', 'session', 'message-id', 'ack']

/** Returns the description of the differences, if there are any. */
export async function compareStomp(
  seed: number,
  reference: StompServer,
  other: StompServer,
  timeoutMs: number,
): Promise<string | undefined> {
  const [expected, actual] = await Promise.all([run(seed, reference, timeoutMs), run(seed, other, timeoutMs)])
  const only = (name: string, own: Set<string>, rest: Set<string>): string[] =>
    [...own]
      .filter((line) => !rest.has(line))
      .slice(0, 3)
      .map((line) => `  ${name}: ${line}`)
  const differences = [...only('RabbitMQ', expected.lines, actual.lines), ...only('tidemark', actual.lines, expected.lines)]
  return differences.length === 0 ? undefined : [...differences, ...expected.log].join('\n')
}

async function run(seed: number, server: StompServer, timeoutMs: number): Promise<{ lines: Set<string>; log: string[] }> {
  const chance = streamOf(seed, 'handshake')
  const handshake = { 'accept-version': pick(chance, VERSIONS), 'heart-beat': pick(chance, HEARTBEATS) }
  const clients = await Promise.all([open(server, 0, handshake), open(server, 1, handshake)])
  const sequence = new StompSequence(seed, ...clients)
  const close = (): void => clients.forEach(({ stream }) => stream.destroy())
  const timer = setTimeout(close, timeoutMs)
  for (const { stream } of clients) stream.on('data', (chunk: Buffer) => chunk.length > 1 && timer.refresh())
  const lines = new Set<string>()
  // The name is unique, so that a failure on both servers is reported too.
  await sequence.run().catch((error: unknown) => lines.add(`${sequence.name} failed: ${String(error)}`))
  clearTimeout(timer)
  close()
  for (const [number, client] of clients.entries()) {
    for (const [at, frame] of [...client.all('CONNECTED'), ...client.all('MESSAGE')].entries())
      lines.add(`${number}/${at} ${describe(frame).replaceAll(sequence.name, '$')}`)
    // RabbitMQ sends some receipts twice, out of order, or after the error of their frame.
    for (const { command, headers } of client.frames) {
      if (command === 'RECEIPT' || command === 'ERROR') lines.add(`${number} ${command === 'ERROR' ? command : headers['receipt-id']}`)
      if (command === 'ERROR') break
    }
  }
  return { lines, log: sequence.log }
}

function open({ urls, stompPort }: StompServer, number: number, handshake: StompHeaders): Promise<StompClient> {
  const { protocol, hostname, port, username, password } = new URL(urls[number % urls.length] as string)
  const client = new StompClient(`${protocol === 'amqps:' ? 'tls' : 'tcp'}://${hostname}:${stompPort ?? port}`)
  return client.connect({ ...handshake, login: username || 'guest', passcode: decodeURIComponent(password) || 'guest' })
}

function describe({ command, headers, body }: StompFrame): string {
  const lines = Object.entries(headers).map(([name, value]) => (OPAQUE.includes(name) ? name : `${name}:${value}`))
  return `${command} ${JSON.stringify(lines.sort())} ${body.toString('hex')}`.replace(/amq\.gen-[\w-]+/g, 'amq.gen')
}
