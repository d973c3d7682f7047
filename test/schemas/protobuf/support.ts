/** Builds schema sources, and compiles them with `buf` for comparison. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fromBinary } from '@bufbuild/protobuf'
import { type FileDescriptorSet, FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt'
import type { SchemaSource } from '../../../schemas/format.ts'

const BUF = join(import.meta.dirname, '../../../node_modules/.bin/buf')
export const PROTO3 = 'syntax = "proto3";'

export function sourceOf(text: string, imports: Readonly<Record<string, string>> = {}): SchemaSource {
  return { type: 'PROTOBUF', text, dependencies: Object.entries(imports).map(([name, imported]) => ({ name, text: imported })) }
}

export function bufBuild(files: Readonly<Record<string, string>>): FileDescriptorSet {
  const cwd = mkdtempSync(join(tmpdir(), 'tidemark-buf-'))
  try {
    for (const [name, text] of Object.entries(files)) writeFileSync(join(cwd, name), text)
    const args = ['build', '--as-file-descriptor-set', '--exclude-source-info', '-o', '-']
    return fromBinary(FileDescriptorSetSchema, execFileSync(BUF, args, { cwd, stdio: 'pipe' }))
  } finally {
    rmSync(cwd, { recursive: true })
  }
}
