/** A private S3 server on loopback: SeaweedFS, which `.ci/install-seaweedfs` installs. */
import { type ChildProcess, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { reservePorts } from './ports.ts'

export const S3_SERVER_MISSING = 'SeaweedFS is not installed; run .ci/install-seaweedfs, or put weed on the PATH'

const BUCKET = 'tidemark-test'
export const START_TIMEOUT_MS = 120_000
const SERVICES = ['s3', 'master', 'volume', 'filer']
const PORT_FLAGS = SERVICES.flatMap((service) => [`${service}.port`, `${service}.port.grpc`])

/** Runs the server until standard input closes, so that it also stops if the test process is killed. */
export const SUPERVISOR = 'exec 3<&0; "$@" & server=$!; (read -r _ <&3; kill -KILL $server) >/dev/null 2>&1 & wait $server'

export interface S3Server {
  readonly endpoint: string
  readonly bucket: string
  /** The environment variables of a client. They also disable every other source of credentials. */
  readonly env: Readonly<Record<string, string>>
  /** Kills the server and keeps its data. */
  stop(): Promise<void>
  /** Restarts a stopped server with the same ports and data. */
  start(): Promise<void>
  /** Kills the server and deletes its data. */
  close(): Promise<void>
}

/** Environment variables with which the AWS libraries find no credentials, and contact no metadata service or proxy. */
export const NO_AWS_CREDENTIALS: Readonly<Record<string, string>> = {
  AWS_EC2_METADATA_DISABLED: 'true',
  AWS_CONFIG_FILE: '/nonexistent/aws-config',
  AWS_SHARED_CREDENTIALS_FILE: '/nonexistent/aws-credentials',
  AWS_ACCESS_KEY_ID: '',
  AWS_SECRET_ACCESS_KEY: '',
  AWS_SESSION_TOKEN: '',
  AWS_PROFILE: '',
  AWS_REGION: '',
  AWS_DEFAULT_REGION: '',
  AWS_ROLE_ARN: '',
  AWS_WEB_IDENTITY_TOKEN_FILE: '',
  AWS_CONTAINER_CREDENTIALS_FULL_URI: '',
  AWS_CONTAINER_CREDENTIALS_RELATIVE_URI: '',
  AWS_CONTAINER_AUTHORIZATION_TOKEN: '',
  AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE: '',
  AWS_ENDPOINT_URL: '',
  AWS_ENDPOINT_URL_S3: '',
  HTTP_PROXY: '',
  HTTPS_PROXY: '',
  NO_PROXY: '',
  http_proxy: '',
  https_proxy: '',
  no_proxy: '',
}

/** Starts a server with an empty bucket. If SeaweedFS is not installed, throws in CI and returns undefined elsewhere. */
export async function startS3Server(): Promise<S3Server | undefined> {
  const weed = findWeed()
  if (weed === undefined) {
    if ((process.env['CI'] ?? '') !== '') throw new Error(S3_SERVER_MISSING)
    return undefined
  }
  const firstPort = await reservePorts(PORT_FLAGS.length)
  const server = new SeaweedServer(weed, new Map(PORT_FLAGS.map((flag, index) => [flag, firstPort + index])))
  try {
    await server.start()
  } catch (error) {
    await server.close()
    throw error
  }
  return server
}

/** Returns the path of the SeaweedFS executable, if it is installed. */
export function findWeed(): string | undefined {
  const chosen = process.env['TIDEMARK_TEST_WEED'] ?? ''
  if (chosen !== '') return chosen
  const directories = [fileURLToPath(new URL('../../.seaweedfs/bin', import.meta.url)), ...(process.env['PATH'] ?? '').split(delimiter)]
  return directories.map((directory) => join(directory, 'weed')).find((path) => existsSync(path))
}

class SeaweedServer implements S3Server {
  readonly endpoint: string
  readonly bucket = BUCKET
  readonly env: Readonly<Record<string, string>>
  readonly #weed: string
  readonly #ports: ReadonlyMap<string, number>
  readonly #directory = mkdtempSync(join(tmpdir(), 'tidemark-s3-'))
  #running: { readonly child: ChildProcess; readonly exited: Promise<unknown> } | undefined

  constructor(weed: string, ports: ReadonlyMap<string, number>) {
    this.#weed = weed
    this.#ports = ports
    this.endpoint = this.#urlOf('s3')
    const [accessKey, secretKey] = ['tidemark-test-key', randomBytes(20).toString('hex')]
    this.env = { ...NO_AWS_CREDENTIALS, AWS_ACCESS_KEY_ID: accessKey, AWS_SECRET_ACCESS_KEY: secretKey, AWS_REGION: 'us-east-1' }
    // With the Admin action, SeaweedFS would create a missing bucket on the first upload.
    const identity = { name: 'test', credentials: [{ accessKey, secretKey }], actions: ['Read', 'Write', 'List'] }
    writeFileSync(join(this.#directory, 's3.json'), JSON.stringify({ identities: [identity] }))
  }

  async start(): Promise<void> {
    if (this.#running !== undefined) return
    // The server inherits no environment, so it sees no real credentials and no proxy.
    const env = { HOME: this.#directory, TMPDIR: this.#directory, WEED_MASTER_VOLUME_GROWTH_COPY_1: '1' }
    const child = spawn('/bin/sh', ['-c', SUPERVISOR, 'sh', this.#weed, ...this.#arguments()], {
      cwd: this.#directory,
      env,
      stdio: ['pipe', 'ignore', 'pipe'],
    })
    this.#running = { child, exited: once(child, 'exit') }
    let log = ''
    child.stdin.on('error', () => {})
    child.stderr.on('data', (chunk: Buffer) => {
      log = (log + String(chunk)).slice(-8000)
    })
    const deadlineMs = performance.now() + START_TIMEOUT_MS
    const steps = [
      ['POST', `${this.#urlOf('filer')}/buckets/${BUCKET}/`],
      // Succeeds once the volume server has registered with the master.
      ['GET', `${this.#urlOf('master')}/dir/assign?collection=${BUCKET}`],
      ['GET', `${this.endpoint}/healthz`],
    ] as const
    for (const [method, url] of steps)
      while (!(await succeeds(method, url))) {
        if (child.exitCode !== null || performance.now() > deadlineMs) throw new Error(`SeaweedFS did not start (${url}): ${log}`)
        await delay(25)
      }
  }

  async stop(): Promise<void> {
    const running = this.#running
    if (running === undefined) return
    running.child.stdin?.end()
    await running.exited
    this.#running = undefined
    // SeaweedFS has no option to move these sockets.
    for (const service of SERVICES)
      rmSync(`/tmp/seaweedfs-${service}-grpc-${this.#ports.get(`${service}.port.grpc`)}.sock`, { force: true })
  }

  async close(): Promise<void> {
    await this.stop()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  #arguments(): string[] {
    return [
      '-logtostderr',
      'server',
      '-dir=.',
      '-ip=127.0.0.1',
      '-ip.bind=127.0.0.1',
      ...[...this.#ports].map(([flag, port]) => `-${flag}=${port}`),
      '-master.telemetry=false',
      '-master.telemetry.url=',
      '-master.peers=none',
      '-master.volumeSizeLimitMB=1024',
      '-volume.max=32',
      '-volume.minFreeSpace=64MiB',
      '-filer',
      '-filer.localSocket=filer.sock',
      '-s3',
      '-s3.config=s3.json',
      '-s3.localSocket=s3.sock',
      '-s3.port.iceberg=0',
    ]
  }

  #urlOf(service: string): string {
    return `http://127.0.0.1:${this.#ports.get(`${service}.port`)}`
  }
}

/** A conflict counts as success: after a restart, the bucket already exists. */
export async function succeeds(method: string, url: string): Promise<boolean> {
  try {
    const response = await fetch(url, { method, signal: AbortSignal.timeout(10_000) })
    await response.arrayBuffer()
    return response.ok || response.status === 409
  } catch {
    return false
  }
}
