/** Installs and calls `peer.py`. */
import { join } from 'node:path'
import { installed, pipInstall, pythonCommand } from '../../kafka-clients/install.ts'
import { startProcess } from '../peer-process.ts'
import type { Files } from './generator.ts'

const PACKAGES = ['grpcio-tools==1.86.1', 'protobuf==7.37.1', 'confluent-kafka[protobuf]==2.16.2']

/** Our rendering of a record that the peer wrote. Payloads are hexadecimal. */
export type Sample = { readonly check: string; readonly record: number } & ({ readonly json: string } | { readonly payload: string })

interface Functions {
  compile(version: 'writer' | 'reader' | 'stored', files: Files): { errors: string[]; descriptor?: string }
  /** Generates the records of the writer's version to which the other functions refer. */
  write(seed: number, message: string): { payload: string; json: string | null }[]
  /** Whether each sample equals its record. The deserializer gets the descriptors as the registry's response. */
  read(descriptors: Files, samples: Sample[]): boolean[]
  /** Whether the reader's version gets the written values from the records, and from the given payloads. */
  readEvolved(payloads: string[]): [boolean, boolean]
}

export interface Peer {
  call<Name extends keyof Functions>(name: Name, ...args: Parameters<Functions[Name]>): Promise<ReturnType<Functions[Name]>>
  close(): void
}

export async function startPeer(): Promise<Peer> {
  const directory = await installed({ name: 'protoc', version: PACKAGES.join(), install: (target) => pipInstall(target, ...PACKAGES) })
  const peer = startProcess([...pythonCommand(directory), '-S', join(import.meta.dirname, 'peer.py')])
  return {
    async call(name, ...args) {
      const { result, error } = JSON.parse(await peer.request(JSON.stringify([name, ...args])))
      if (error !== undefined) throw new Error(`Python failed in ${name}: ${error}`)
      return result
    },
    close: peer.close,
  }
}
