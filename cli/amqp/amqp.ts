/** `tidemark amqp …`: manage exchanges, AMQP queues and bindings. */
import type { Command } from 'commander'
import type { AmqpResource, DeleteAmqpOptions } from '../../client/index.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { collect, pairOf } from '../terminal/arguments.ts'
import { note, printOne, printRows, type Row } from '../terminal/output.ts'
import { confirmPreviewed, isPrompted } from '../terminal/previewed.ts'
import { confirm } from '../terminal/prompt.ts'
import type { ImportFlags } from './import.ts'
import { titleOf } from './titles.ts'

type Kind = AmqpResource['kind']

interface Flags extends DeleteAmqpOptions {
  readonly vhost: string
  readonly argument?: readonly string[]
  readonly type?: string
  readonly transient?: boolean
  readonly autoDelete?: boolean
  readonly internal?: boolean
  readonly routingKey?: string
  readonly toExchange?: boolean
}

const ARGUMENT = ['--argument <name=value>', 'an argument, whose value is JSON or plain text; may be repeated', collect] as const
const DELETED_WITH = { exchange: ' and its bindings', queue: ' with its messages and bindings', binding: '' }

export function addAmqp(program: Command): void {
  const parent = program.command('amqp').description('manage the exchanges, queues and bindings of AMQP clients')
  const exchange = addKind(parent, 'exchange', '<name>')
  exchange.declare
    .option('--type <type>', 'direct, fanout, topic, headers or x-delayed-message', 'direct')
    .option('--transient', 'declare it as non-durable')
    .option('--auto-delete', 'delete it when its last binding is deleted')
    .option('--internal', 'accept messages only from other exchanges')
  exchange.remove.option('--if-unused', 'fail if it is the source of a binding')
  const queue = addKind(parent, 'queue', '<name>')
  queue.declare.option('--transient', 'keep it in the memory of one node').option('--auto-delete', 'delete it when its last consumer ends')
  queue.remove.option('--if-unused', 'fail if it has consumers').option('--if-empty', 'fail if it has ready messages')
  const binding = addKind(parent, 'binding', '<source> <destination>')
  for (const command of [binding.declare, binding.remove.option(...ARGUMENT)])
    command
      .option('--routing-key <key>', 'the routing key or pattern')
      .option('--to-exchange', 'the destination is an exchange, not a queue')
  parent
    .command('import')
    .description("declare the exchanges, queues and bindings of RabbitMQ's definitions file, and report what is not imported")
    .argument('<file>', 'the output of `rabbitmqctl export_definitions`, or - for standard input')
    .option('--vhost <name>', 'import only this virtual host; required if the file names none')
    .option('--dry-run', 'show the plan, and change nothing')
    .option('--convert', 'only print a file for `tidemark apply`, without connecting')
    .action(async (path: string, flags: ImportFlags, command: Command) =>
      (await import('./import.ts')).importDefinitions(path, flags, command.optsWithGlobals()),
    )
}

function addKind(amqp: Command, kind: Kind, parameters: string): { readonly declare: Command; readonly remove: Command } {
  const parent = amqp.command(kind).description(`manage AMQP ${kind}s`)
  parent
    .command('list')
    .description(`list ${kind}s${kind === 'queue' ? ' with their message and consumer counts' : ''}`)
    .option('--vhost <name>', 'list only this virtual host')
    .action((flags: Partial<Flags>, command: Command) => list(kind, flags, command.optsWithGlobals()))
  const add = (verb: string, description: string, run: typeof remove): Command => {
    const command = parent.command(`${verb} ${parameters}`).description(description).option('--vhost <name>', 'the virtual host', '/')
    return command.action(() => run(resourceOf(kind, command.args, command.opts()), command.optsWithGlobals()))
  }
  return {
    declare: add('declare', `create the ${kind}, unless an equivalent one exists`, declare).option(...ARGUMENT),
    remove: add('delete', `delete the ${kind}${DELETED_WITH[kind]}`, remove),
  }
}

async function list(kind: Kind, flags: Partial<Flags>, options: GlobalOptions): Promise<void> {
  const topology = await withClient(options, ({ admin }) => admin.amqp.list({ ...flags, counts: kind === 'queue' }))
  const rows = topology[`${kind}s`].map((resource): Row => {
    if (options.output !== 'table') return { ...resource }
    const { kind: _, arguments: table, ...fields } = resource
    const counts = resource.kind === 'queue' && {
      topic: resource.topic,
      ready: resource.ready ?? 'unknown',
      unacknowledged: resource.unacknowledged ?? 'unknown',
    }
    const pairs = Object.entries(table).map(([name, value]) => `${name}=${JSON.stringify(value)}`)
    return { ...fields, ...counts, arguments: pairs.join(' ') }
  })
  await printRows(rows, options.output)
}

async function declare(resource: AmqpResource, options: GlobalOptions): Promise<void> {
  const { created } = await withClient(options, ({ admin }) => admin.amqp.declare(resource))
  if (options.output !== 'table') await printOne({ ...resource, created }, options.output)
  note(`${titleOf(resource)} ${created ? 'created' : 'already exists with the same settings'}`)
}

async function remove(resource: AmqpResource, options: GlobalOptions & Flags): Promise<void> {
  const { ifUnused = false, ifEmpty = false } = options
  const isPreviewed = isPrompted(options) && resource.kind !== 'binding' && !ifUnused && !ifEmpty
  const action = `Delete ${titleOf(resource)}${DELETED_WITH[resource.kind]}`
  if (!isPreviewed) await confirm(action, options)
  await withClient(options, async ({ admin }) =>
    isPreviewed
      ? confirmPreviewed(action, await admin.previews.deleteAmqp(resource), options)
      : admin.amqp.delete(resource, { ifUnused, ifEmpty }),
  )
  note(`${titleOf(resource)} deleted`)
}

function resourceOf(kind: Kind, [name = '', destination = '']: readonly string[], flags: Flags): AmqpResource {
  const { vhost, argument = [], type = 'direct', transient, autoDelete = false, internal = false, routingKey = '', toExchange } = flags
  const common = { vhost, arguments: Object.fromEntries(argument.map(pairOf).map(([key, text]) => [key, valueOf(text)])) }
  if (kind === 'binding')
    return { kind, source: name, destination, destinationType: toExchange ? 'exchange' : 'queue', routingKey, ...common }
  return { kind, name, durable: transient !== true, autoDelete, ...(kind === 'exchange' && { type, internal }), ...common }
}

function valueOf(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return text
  }
}
