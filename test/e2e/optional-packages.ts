/** Runs the built `tidemark-client` with the packages of only one schema format. */
import { cp, mkdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { expect } from 'vitest'
import { SCHEMA_TYPES, type SchemaType } from '../../schemas/format.ts'
import { FORMAT_PACKAGES } from '../../schemas/formats.ts'
import { startTidemark } from '../../testing/index.ts'
import { root, runOk } from './support.ts'

const IMPORTS = {
  mjs: "import { connect, topic } from 'tidemark-client'\nimport * as schemas from 'tidemark-client/schemas'",
  cjs: "const { connect, topic } = require('tidemark-client')\nconst schemas = require('tidemark-client/schemas')",
}

const PROGRAM = `
const codecs = {
  AVRO: schemas.avro({ type: 'record', name: 'Order', fields: [{ name: 'total', type: 'int' }] }),
  JSON: schemas.jsonSchema({ type: 'object' }),
  PROTOBUF: schemas.protobuf('syntax = "proto3"; message Order { int32 total = 1; }'),
}
connect(process.argv[2]).then(async (tm) => {
  for (const [name, value] of Object.entries(codecs)) {
    try {
      await tm.producer().send(topic(name, { value }), { value: { total: 7 } })
      const [first] = await Array.fromAsync(tm.consumer(topic(name, { value }), { start: 'earliest', end: 'now', filter: 'value.total=7' }))
      console.log(first.value.total)
    } catch (error) {
      console.log(error.code, error.message)
    }
  }
  await tm.close()
})`

/** `client` is the package's directory, and `cwd` a new one without `node_modules` above it. */
export async function checkOnlyFormat(type: SchemaType, client: string, cwd: string, esbuild: string): Promise<void> {
  const { dependencies, peerDependencies } = JSON.parse(await readFile(join(client, 'package.json'), 'utf8'))
  expect(new Set(Object.keys(peerDependencies))).toEqual(new Set(Object.values(FORMAT_PACKAGES).flat()))
  await cp(client, join(cwd, 'node_modules/tidemark-client'), { recursive: true })
  for (const name of [...Object.keys(dependencies), ...FORMAT_PACKAGES[type]]) {
    await mkdir(dirname(join(cwd, 'node_modules', name)), { recursive: true })
    await symlink(join(root, 'node_modules', name), join(cwd, 'node_modules', name))
  }
  await using node = await startTidemark()
  const { admin } = await node.connect()
  for (const name of SCHEMA_TYPES) await admin.createTopic(name, { partitions: 1 })
  const expected = SCHEMA_TYPES.map((one) =>
    one === type ? '7' : expect.stringMatching(`^USAGE .*is not installed; run .npm install ${FORMAT_PACKAGES[one].join(' ')}`),
  )
  const options = { cwd, env: { ...process.env, NODE_PATH: '' } }
  const outputOf = async (file: string) => (await runOk(process.execPath, [file, node.address], options)).stdout.trim().split('\n')
  for (const [extension, imports] of Object.entries(IMPORTS)) {
    await writeFile(join(cwd, `main.${extension}`), imports + PROGRAM)
    expect(await outputOf(`main.${extension}`)).toEqual(expected)
  }
  await runOk(esbuild, ['main.mjs', '--bundle', '--platform=node', '--outfile=bundle.cjs'], options)
  expect(await outputOf('bundle.cjs')).toEqual(expected)
}
