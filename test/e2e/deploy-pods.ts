/** Runs the pods of the Kubernetes manifest as local processes. Pod names become loopback ports, and volumes become directories. */
import { copyFileSync, mkdirSync, renameSync, rmSync, symlinkSync } from 'node:fs'
import { basename, join } from 'node:path'
import { expect } from 'vitest'
import { loadAll } from 'js-yaml'
import { freePort } from '../support/node-process.ts'
import { documented, type Environment, eventually, MANIFEST, readShipped, Service, statusOf, type Workspace } from './deploy-files.ts'
import type { Finished } from './support.ts'

interface HttpProbe {
  readonly httpGet: { readonly scheme: string; readonly path: string }
}

interface PodSpec {
  readonly containers: readonly [
    {
      readonly command: readonly string[]
      readonly env: readonly { readonly name: string; readonly value?: string }[]
      readonly volumeMounts: readonly { readonly name: string; readonly mountPath: string }[]
      readonly startupProbe: { readonly exec: { readonly command: readonly string[] } }
      readonly readinessProbe: HttpProbe
      readonly livenessProbe: HttpProbe
    },
  ]
  readonly volumes: readonly { readonly name: string; readonly secret?: { readonly secretName: string } }[]
}

const objects = loadAll(readShipped(MANIFEST)) as { kind: string }[]
const objectOf = <Shape>(kind: string) => objects.find((object) => object.kind === kind) as Shape
const POD = objectOf<{ spec: { template: { spec: PodSpec } } }>('StatefulSet').spec.template.spec
const [CONTAINER] = POD.containers
export const CONFIG_MAP = objectOf<{ data: Environment }>('ConfigMap').data

export class Pods {
  /** Changes apply when a pod starts. */
  configMap = CONFIG_MAP
  readonly #workspace: Workspace
  readonly #ports: readonly number[]
  readonly #processes = new Map<number, Service>()
  #secretVersion = 0

  private constructor(workspace: Workspace, ports: readonly number[]) {
    this.#workspace = workspace
    this.#ports = ports
  }

  /** Runs the documented commands that create the files of the Secrets. Starts no pod. */
  static async prepare(workspace: Workspace): Promise<Pods> {
    await workspace.shell(documented('Install on Kubernetes').replaceAll(/^kubectl .*$/gm, ''))
    const pods = new Pods(workspace, await Promise.all([1, 2, 3, 4].map(() => freePort())))
    pods.mountSecrets(documented('Install on Kubernetes'))
    return pods
  }

  /** Writes the Secrets that the commands create as the kubelet does: each file links into `..data`, which is replaced atomically. */
  mountSecrets(commands: string): void {
    const version = `..${++this.#secretVersion}`
    for (const [line, name = ''] of commands.matchAll(/create secret generic (\S+) .*/g)) {
      const volume = this.#workspace.path(name)
      mkdirSync(join(volume, version), { recursive: true })
      for (const [, key, path = ''] of line.matchAll(/--from-file=(?:(\S+)=)?(\S+)/g)) {
        const file = key ?? basename(path)
        copyFileSync(this.#workspace.path(path), join(volume, version, file))
        if (this.#secretVersion === 1) symlinkSync(join('..data', file), join(volume, file))
      }
      symlinkSync(version, join(volume, '..data_tmp'))
      renameSync(join(volume, '..data_tmp'), join(volume, '..data'))
      rmSync(join(volume, `..${this.#secretVersion - 1}`), { recursive: true, force: true })
    }
  }

  portOf(ordinal: number): number {
    return this.#ports[ordinal - 1] as number
  }

  /** The container's environment, before addresses and paths are mapped. */
  declaredEnvironment(ordinal: number): Environment {
    const environment = { ...this.configMap }
    for (const { name, value = String(ordinal) } of CONTAINER.env)
      environment[name] = value.replaceAll(/\$\((\w+)\)/g, (reference, other: string) => environment[other] ?? reference)
    return environment
  }

  start(...ordinals: number[]): void {
    for (const ordinal of ordinals) {
      mkdirSync(this.#workspace.path(`data-${ordinal}`, 'lost+found'), { recursive: true })
      this.#processes.set(ordinal, new Service().launch(CONTAINER.command, this.#environment(ordinal)))
    }
  }

  /** Resolves with the exit status. */
  async stop(ordinal: number, signal: NodeJS.Signals = 'SIGTERM'): Promise<number | null | undefined> {
    await this.#processes.get(ordinal)?.stop(signal)
    return this.#processes.get(ordinal)?.ended()
  }

  async close(): Promise<void> {
    await Promise.all([...this.#processes.keys()].map((ordinal) => this.stop(ordinal, 'SIGKILL')))
  }

  exec(ordinal: number, command: readonly string[]): Promise<Finished> {
    return this.#workspace.run(
      command.map((word) => this.#mapped(word, ordinal)),
      this.#environment(ordinal),
    )
  }

  /** Runs a script with the documented `admin` function, which executes commands in pod 1. */
  async admin(script: string): Promise<string> {
    const [definition = ''] = documented('Create users and connect').split('\n')
    const local = definition.replace(/kubectl .* -- /, '').replace(/\/etc\/\S+/, (path) => this.#mapped(path, 1))
    return this.#workspace.shell(`${local}\n${script}`, this.#environment(1))
  }

  startupProbe(ordinal: number): Promise<Finished> {
    return this.exec(ordinal, CONTAINER.startupProbe.exec.command)
  }

  /** Like the kubelet, does not verify the server's certificate. */
  httpProbe(ordinal: number, probe: 'readinessProbe' | 'livenessProbe'): Promise<number> {
    const { scheme, path } = CONTAINER[probe].httpGet
    expect(scheme).toBe('HTTPS')
    return statusOf(this.portOf(ordinal), path, { rejectUnauthorized: false })
  }

  /** Waits until all the pods pass the readiness probe, and the last one passes the startup probe. */
  async untilReady(...ordinals: number[]): Promise<void> {
    for (const ordinal of ordinals)
      await eventually(async () => expect(await this.httpProbe(ordinal, 'readinessProbe'), this.#processes.get(ordinal)?.stderr).toBe(200))
    await eventually(async () => {
      const { code, stdout, stderr } = await this.startupProbe(ordinals.at(-1) as number)
      expect(code, stdout + stderr).toBe(0)
    })
  }

  #environment(ordinal: number): Environment {
    const mapped = Object.entries(this.declaredEnvironment(ordinal)).map(([name, value]) => [name, this.#mapped(value, ordinal)])
    return { ...this.#workspace.environment, ...Object.fromEntries(mapped) }
  }

  #mapped(text: string, ordinal: number): string {
    const mount = CONTAINER.volumeMounts.find(({ mountPath }) => text.startsWith(`${mountPath}/`))
    if (mount !== undefined) {
      const secret = POD.volumes.find(({ name }) => name === mount.name)?.secret
      return this.#workspace.path(secret?.secretName ?? `${mount.name}-${ordinal}`, text.slice(mount.mountPath.length))
    }
    const local = text
      .replace('0.0.0.0:9092', `127.0.0.1:${this.portOf(ordinal)}`)
      .replaceAll(/tidemark-(\d)\.tidemark-nodes\.tidemark\.svc:9092/g, (_address, other) => `127.0.0.1:${this.portOf(Number(other))}`)
    expect(local, 'every path is on a volume, and every address is mapped').not.toMatch(/^\/|:9092\b/)
    return local
  }
}
