/** The registry clients under test: their versions and their installation. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { pipInstall, pythonCommand, run } from '../kafka-clients/install.ts'
import type { SchemaClient } from './contract.ts'

const here = import.meta.dirname

const python: SchemaClient = {
  name: 'confluent-python',
  version: '2.16.2',
  install: (directory) => pipInstall(directory, `confluent-kafka[avro,json,protobuf]==${python.version}`),
  program: (directory) => [...pythonCommand(directory), '-S', join(here, 'python/run_confluent.py')],
}

function node(name: string, packageName: string, version: string): SchemaClient {
  return {
    name,
    version,
    async install(directory) {
      await run(directory, 'npm', 'install', '--prefix', directory, '--ignore-scripts', '--no-audit', `${packageName}@${version}`)
    },
    program(directory) {
      cpSync(join(here, 'node'), directory, { recursive: true })
      return [process.execPath, join(directory, `run-${name}.mjs`)]
    },
  }
}

const franzGo: SchemaClient = {
  name: 'franz-go',
  version: '1.9.0',
  sources: [join(here, 'go')],
  async install(directory) {
    cpSync(join(here, 'go'), directory, { recursive: true })
    const modules = [`twmb/franz-go/pkg/sr@v${this.version}`, 'hamba/avro/v2@v2.31.0', 'bufbuild/protocompile@v0.14.1']
    await run(directory, 'go', 'mod', 'init', 'tidemark/schema-clients')
    await run(directory, 'go', 'get', ...modules.map((module) => `github.com/${module}`), '.')
    await run(directory, 'go', 'build', '-o', 'program', '.')
  },
  program: (directory) => [join(directory, 'program')],
}

export const QUICK_CLIENTS: readonly SchemaClient[] = [python, node('kafkajs', '@kafkajs/confluent-schema-registry', '3.9.0')]
export const CLIENTS: readonly SchemaClient[] = [...QUICK_CLIENTS, node('confluent-js', '@confluentinc/schemaregistry', '1.10.1'), franzGo]
