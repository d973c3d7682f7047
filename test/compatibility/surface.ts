/** What programs, scripts and dashboards name: exports, commands with their options, settings, error codes. */
import { join } from 'node:path'
import type { Command } from 'commander'
import type * as Testing from '../../testing/index.ts'

export interface Surface {
  readonly exports: Readonly<Record<string, readonly string[]>>
  /** The options of each command, such as `-n <value>`. */
  readonly commands: Readonly<Record<string, readonly string[]>>
  readonly nodeSettings: readonly string[]
  readonly topicSettings: readonly string[]
  /** The number of each code. */
  readonly errors: Readonly<Record<string, number>>
  /** The HTTP routes, such as `GET /topics/{topic}/records`, with the names of their parameters. */
  readonly routes: Readonly<Record<string, readonly string[]>>
  /** The name and type of each metric of a new node, such as `tidemark_groups gauge`. */
  readonly metrics: readonly string[]
}

const ENTRY_POINTS = { tidemark: 'client/index.ts', 'tidemark/schemas': 'client/schemas/index.ts', 'tidemark/testing': 'testing/index.ts' }

/** Returns the public interface of the checkout in `root`. */
export async function surfaceOf(root: string): Promise<Surface> {
  const load = (path: string) => import(join(root, path))
  const { createProgram } = await load('cli/main.ts')
  const { NODE_SETTINGS } = await load('broker/config/node-settings.ts')
  const { TOPIC_SETTINGS } = await load('protocol/settings/topic-config.ts')
  const { ERRORS } = await load('protocol/errors.ts')
  const errors = Object.entries<{ readonly number: number }>(ERRORS).map(([code, { number }]) => [code, number])
  const { startTidemark }: typeof Testing = await load('testing/index.ts')
  await using node = await startTidemark()
  const entries = Object.entries(ENTRY_POINTS)
  return {
    exports: Object.fromEntries(await Promise.all(entries.map(async ([name, path]) => [name, Object.keys(await load(path)).sort()]))),
    commands: Object.fromEntries(commandsOf(await createProgram(), [])),
    nodeSettings: Object.keys(NODE_SETTINGS).sort(),
    topicSettings: Object.keys(TOPIC_SETTINGS).sort(),
    errors: Object.fromEntries(errors),
    routes: await routesOf(node.address),
    metrics: await metricsOf(node.address),
  }
}

interface OpenApi {
  readonly paths: Record<string, Record<string, { readonly parameters?: readonly { readonly name: string }[] }>>
}

/** Omits the metrics of the process, which depend on the operating system and the Node.js version. */
async function metricsOf(address: string): Promise<string[]> {
  const page = await (await fetch(`http://${address}/metrics`)).text()
  return [...page.matchAll(/^# TYPE (?!tidemark_(?:nodejs|process)_)(.+)$/gm)].map(([, metric = '']) => metric).sort()
}

async function routesOf(address: string): Promise<Record<string, string[]>> {
  const { paths } = (await (await fetch(`http://${address}/openapi.json`)).json()) as OpenApi
  const routes = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, { parameters = [] }]) => [
      `${method.toUpperCase()} ${path}`,
      parameters.map(({ name }) => name).sort(),
    ]),
  )
  return Object.fromEntries(routes)
}

function commandsOf(command: Command, above: readonly string[]): [string, readonly string[]][] {
  const words = [...above, command.name()]
  const options = command.options.flatMap(({ short, long, required, optional }) =>
    [short, long].filter((name) => name !== undefined).map((name) => `${name}${required ? ' <value>' : optional ? ' [value]' : ''}`),
  )
  return [[words.join(' '), options.sort()], ...command.commands.flatMap((below) => commandsOf(below, words))]
}
