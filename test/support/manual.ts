/** Classifies the pages of the manual, and extracts the files of its guides. */
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'

/** Pages whose code blocks are the files of one application. */
export const GUIDES = { nest: 'docs/clients/nestjs.md', next: 'docs/clients/nextjs.md', python: 'docs/clients/python.md' } as const

export function isManualPage(path: string): boolean {
  return /^docs\/(?!internals\/).*\.md$/.test(path)
}

export function isGenerated(page: string): boolean {
  return page.includes('This page is generated from ')
}

/** Writes each source block of a guide to the file that the comment in its first line names. */
export async function extractGuide(page: string, directory: string): Promise<void> {
  const text = await readFile(join(import.meta.dirname, '../..', page), 'utf8')
  for (const [, code = ''] of text.matchAll(/^```(?:ts|js|python)\n(.*?)^```$/gms)) {
    const name = /^(?:\/\/|#) (\S+)\n/.exec(code)?.[1]
    if (name === undefined) throw new Error(`a code block of ${page} does not start with its file name`)
    await mkdir(dirname(join(directory, name)), { recursive: true })
    await writeFile(join(directory, name), code)
  }
}
