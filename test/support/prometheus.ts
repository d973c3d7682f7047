/** `promtool`, and a private Prometheus server on loopback. `.ci/install-prometheus` installs both. */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { onTestFinished, type TestContext, vi } from 'vitest'
import { freePort } from './node-process.ts'
import { SUPERVISOR } from './s3-server.ts'

const MISSING = 'Prometheus is not installed; run .ci/install-prometheus, or put prometheus and promtool on the PATH'

export interface Programs {
  readonly prometheus: string
  readonly promtool: string
}

/** Finds the programs. If they are not installed, fails the test in CI and skips it elsewhere. */
export function requirePrometheus(skip: TestContext['skip']): Programs {
  const directories = [fileURLToPath(new URL('../../.prometheus/bin', import.meta.url)), ...(process.env['PATH'] ?? '').split(delimiter)]
  const find = (name: string): string | undefined => directories.map((directory) => join(directory, name)).find((path) => existsSync(path))
  const [prometheus, promtool] = [find('prometheus'), find('promtool')]
  if (prometheus !== undefined && promtool !== undefined) return { prometheus, promtool }
  if ((process.env['CI'] ?? '') !== '') throw new Error(MISSING)
  return skip(MISSING)
}

/** Runs `promtool` and returns its output. Throws if it fails. */
export function promtool(programs: Programs, ...args: readonly string[]): string {
  const { status, stdout, stderr } = spawnSync(programs.promtool, args, { encoding: 'utf8' })
  if (status !== 0) throw new Error(`promtool ${args.join(' ')} failed:\n${stdout}${stderr}`)
  return stdout
}

/** Calls an endpoint below `/api/v1/` and returns the `data` of the response. */
export type PrometheusApi = <Data>(path: string, parameters?: Readonly<Record<string, string>>) => Promise<Data>

/** Starts a server that stores its data beside `configFile`, and stops it after the test. */
export async function startPrometheus(programs: Programs, configFile: string): Promise<PrometheusApi> {
  const address = `127.0.0.1:${await freePort()}`
  const flags = [`--config.file=${configFile}`, `--storage.tsdb.path=${dirname(configFile)}/tsdb`, `--web.listen-address=${address}`]
  const server = spawn('sh', ['-c', SUPERVISOR, 'sh', programs.prometheus, ...flags], { stdio: ['pipe', 'ignore', 'pipe'] })
  let log = ''
  server.stderr.on('data', (part: Buffer) => (log += part.toString()))
  const exited = once(server, 'exit')
  onTestFinished(async () => {
    server.stdin.end()
    await exited
  })
  const api: PrometheusApi = async <Data>(path: string, parameters = {}) => {
    const response = await fetch(`http://${address}/api/v1/${path}?${new URLSearchParams(parameters).toString()}`)
    if (!response.ok) throw new Error(`${path} ${JSON.stringify(parameters)}: ${await response.text()}`)
    return ((await response.json()) as { data: Data }).data
  }
  await vi
    .waitFor(() => api('labels'), { interval: 100, timeout: 50_000 })
    .catch((cause: unknown) => {
      throw new Error(`Prometheus did not start:\n${log}`, { cause })
    })
  return api
}
