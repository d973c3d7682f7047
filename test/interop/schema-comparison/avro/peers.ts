/** Installs and runs Apache Avro for Java and fastavro. Each responds to a line of JSON with a line of JSON. */
import { cpSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { type Installable, installed, pipInstall, pythonCommand, run } from '../../kafka-clients/install.ts'
import { startProcess } from '../peer-process.ts'
import type { Datum } from './datum.ts'

export interface Outcome<T = unknown> {
  readonly value?: T
  readonly error?: string
}

/** A value that Java has generated from the seed. Bytes are in base64. */
export interface Sample {
  readonly bytes: string
  /** The same value, with arrays and maps in blocks that have a size. */
  readonly blocks: string
  readonly datum: Datum
  readonly resolved: Outcome<Datum>
}

export interface JavaResult extends Record<'writer' | 'reader' | 'backward' | 'forward', Outcome> {
  readonly samples: readonly Sample[]
}

export type PythonResult = Outcome<{ decoded: Outcome; resolved: Outcome; rewritten: Outcome<{ bytes: string; plain: unknown }> }[]>

export interface Peer<Result> {
  call(request: object): Promise<Result>
  stop(): void
}

const JAVA_SOURCES = join(import.meta.dirname, 'java')

const JAVA: Installable = {
  name: 'avro-java',
  version: '1.12.1',
  sources: [JAVA_SOURCES],
  async install(directory) {
    cpSync(JAVA_SOURCES, directory, { recursive: true })
    await run(directory, 'mvn', '-q', '-B', `-Davro=${this.version}`, 'dependency:copy-dependencies', '-DoutputDirectory=libraries')
    await run(directory, 'javac', '-cp', 'libraries/*', 'Peer.java', 'Values.java')
  },
}

const FASTAVRO: Installable = {
  name: 'fastavro',
  version: '1.15.0',
  install: (directory) => pipInstall(directory, `fastavro==${FASTAVRO.version}`),
}

export async function startPeers(): Promise<{ java: Peer<JavaResult>; python: Peer<PythonResult> }> {
  const [java, python] = await Promise.all([installed(JAVA), installed(FASTAVRO)])
  const classPath = [java, join(java, 'libraries/*')].join(delimiter)
  return {
    java: start(['java', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-cp', classPath, 'Peer']),
    python: start([...pythonCommand(python), join(import.meta.dirname, 'peer.py')]),
  }
}

function start<Result>(command: readonly string[]): Peer<Result> {
  const peer = startProcess(command)
  return { call: async (request) => JSON.parse(await peer.request(JSON.stringify(request))) as Result, stop: peer.close }
}
