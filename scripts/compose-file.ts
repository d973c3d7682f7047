/** Reads and checks docker-compose.yml, and maps its services to processes on this machine. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { CORE_SCHEMA, load, mergeTag } from 'js-yaml'
import { root } from './tools.ts'

export interface ComposeService {
  readonly name: string
  readonly environment: Readonly<Record<string, string>>
  /** The port that other containers connect to. */
  readonly insidePort: number
  /** The published port on the host, and the container port that it maps to. */
  readonly port: { readonly host: number; readonly container: number }
  /** Mount point of the data volume in the container. */
  readonly volumePath: string
  /** Bind mounts, from container path to host path. */
  readonly mounts: ReadonlyMap<string, string>
  /** The command of the health check. */
  readonly healthcheck: readonly string[]
}

export interface ComposeFile {
  readonly services: readonly ComposeService[]
}

type Check = (value: unknown) => boolean

const isText: Check = (value) => typeof value === 'string'
const isDuration: Check = (value) => typeof value === 'string' && /^(\d+(h|m|s|ms))+$/.test(value)
const isTexts: Check = (value) => Array.isArray(value) && value.every(isText)
const isMap: Check = (value) => typeof value === 'object' && value !== null && !Array.isArray(value)

/** The subset of the Compose specification that the file uses. Any other key is an error until it is added here. */
const SERVICE_KEYS: Readonly<Record<string, Check>> = {
  build: isText,
  image: isText,
  pull_policy: (value) => ['never', 'build'].includes(value as string),
  init: (value) => typeof value === 'boolean',
  restart: (value) => ['no', 'always', 'on-failure', 'unless-stopped'].includes(value as string),
  stop_grace_period: isDuration,
  read_only: (value) => typeof value === 'boolean',
  hostname: isText,
  healthcheck: isMap,
  environment: (value) => isMap(value) && Object.values(value as object).every(isText),
  ports: isTexts,
  volumes: isTexts,
}

const HEALTHCHECK_KEYS: Readonly<Record<string, Check>> = {
  test: (value) => isTexts(value) && (value as string[])[0] === 'CMD',
  interval: isDuration,
  timeout: isDuration,
  retries: (value) => Number.isInteger(value),
  start_period: isDuration,
}

/** The files of `docker compose -f docker-compose.yml -f docker-compose.secure.yml`. */
export const SECURE_FILES: readonly string[] = ['docker-compose.yml', 'docker-compose.secure.yml'].map((name) => join(root, name))

/** Reads and merges Compose files, by default docker-compose.yml. Later files override earlier ones. Throws if the result is invalid. */
export function readComposeFile(...paths: readonly string[]): ComposeFile {
  const [first, ...changes] = paths.length === 0 ? [join(root, 'docker-compose.yml')] : paths
  const read = (path = ''): Tree => load(readFileSync(path, 'utf8'), { schema: CORE_SCHEMA.withTags(mergeTag) }) as Tree
  const file = changes.reduce((whole, path) => changed(whole, read(path)), read(first))
  for (const key of Object.keys(file)) check(['name', 'services', 'volumes'].includes(key) || key.startsWith('x-'), `unknown key ${key}`)
  check(isMap(file.services) && isMap(file.volumes), 'services and volumes are maps')
  const volumes = new Set(Object.keys(file.volumes as object))
  // Services with a profile are not nodes, and do not start by default.
  const nodes = Object.entries(file.services as Record<string, Tree>).filter(([, { profiles }]) => profiles === undefined)
  const services = nodes.map(([name, service]) => serviceOf(name, service, volumes))
  const hostPorts = services.map(({ port }) => port.host)
  const made = nodes.map(([, service]) => service)
  check(made.filter(({ build }) => build !== undefined).length === 1, 'one service builds the image')
  check(new Set(made.map(({ image }) => image)).size === 1, 'every service runs the same image')
  check(new Set(hostPorts).size === hostPorts.length, 'every service is published at a port of its own')
  return { services }
}

type Tree = Record<string, unknown>

/** Merges as Compose does: maps recursively, lists by concatenation, and a health check command by replacement. */
function changed(before: Tree, change: Tree): Tree {
  const entries = Object.entries(change).map(([key, value]): [string, unknown] => {
    const old = before[key]
    if (isMap(old) && isMap(value)) return [key, changed(old as Tree, value as Tree)]
    return [key, Array.isArray(old) && Array.isArray(value) && key !== 'test' ? [...(old as unknown[]), ...(value as unknown[])] : value]
  })
  return { ...before, ...Object.fromEntries(entries) }
}

function serviceOf(name: string, service: Record<string, unknown>, volumes: ReadonlySet<string>): ComposeService {
  checkKeys(`service ${name}`, service, SERVICE_KEYS)
  checkKeys(`the health check of ${name}`, service.healthcheck as Record<string, unknown>, HEALTHCHECK_KEYS)
  const [published, ...otherPorts] = service.ports as string[]
  const match = /^(?:[\d.]+:)?(\d+):(\d+)$/.exec(published ?? '')
  check(match !== null && otherPorts.length === 0, `service ${name} publishes one port`)
  const environment = service.environment as Record<string, string>
  const listening = /^0\.0\.0\.0:(\d+),0\.0\.0\.0:(\d+)$/.exec(environment.TIDEMARK_LISTEN ?? '')
  check(listening?.[2] === match?.[2], `service ${name} listens on a port for other containers, and then on the published one`)
  const [own = '', ...others] = service.volumes as string[]
  const [volume = '', volumePath = ''] = own.split(':')
  check(volumes.has(volume) && volumePath.startsWith('/'), `service ${name} keeps its data in a named volume`)
  return {
    name,
    environment,
    insidePort: Number(listening?.[1]),
    port: { host: Number(match?.[1]), container: Number(match?.[2]) },
    volumePath,
    mounts: new Map(others.map((mount) => mount.split(':')).map(([there = '', path = '']) => [path, there])),
    healthcheck: ((service.healthcheck as Record<string, string[]>).test ?? []).slice(1),
  }
}

function checkKeys(where: string, values: Record<string, unknown>, keys: Readonly<Record<string, Check>>): void {
  for (const [key, value] of Object.entries(values)) {
    const isRight = keys[key]
    check(isRight !== undefined, `${where}: unknown key ${key}`)
    check(isRight?.(value) === true, `${where}: ${key} cannot be ${JSON.stringify(value)}`)
  }
}

function check(isRight: boolean, problem: string): asserts isRight {
  if (!isRight) throw new Error(`docker-compose.yml: ${problem}`)
}

/** The ports on this machine for each service. */
export type PortMap = ReadonlyMap<string, { readonly inside: number; readonly published: number }>

/**
 * Returns the environment for running a service as a local process. Service names and published ports become loopback addresses, and the
 * volume becomes a directory.
 */
export function processEnvironment(
  file: ComposeFile,
  service: ComposeService,
  ports: PortMap,
  dataDir: string,
  /** The directory against which the host paths of bind mounts are resolved. */
  mountsDir: string = root,
): Record<string, string> {
  const map = (text: string): string => {
    const here = new Map<string, string>([[service.volumePath, dataDir]])
    for (const [path, there] of service.mounts) here.set(path, join(mountsDir, there))
    for (const { name, port, insidePort } of file.services) {
      const { inside, published } = ports.get(name) as { readonly inside: number; readonly published: number }
      here.set(`${name}:${insidePort}`, `127.0.0.1:${inside}`).set(`localhost:${port.host}`, `localhost:${published}`)
      if (name === service.name)
        here.set(`0.0.0.0:${insidePort}`, `127.0.0.1:${inside}`).set(`0.0.0.0:${port.container}`, `127.0.0.1:${published}`)
    }
    return [...here].reduce((mapped, [there, address]) => mapped.replaceAll(there, address), text)
  }
  return Object.fromEntries(
    Object.entries(service.environment).map(([key, value]) => [key, value.startsWith('/') || value.includes(':') ? map(value) : value]),
  )
}
