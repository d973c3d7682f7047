/** The Debian package index of this machine as records: real data, tens of thousands of stanzas. */
import { execFileSync } from 'node:child_process'

export interface Stanza {
  /** The name of the package. */
  readonly key: string
  readonly text: string
}

const OUTPUT_BYTES_MAX = 1024 ** 3

/** Returns the output of `apt-cache dumpavail`, split into stanzas. Fetches the index first if it is missing. */
export function readPackageIndex(): Stanza[] {
  let stanzas = dump()
  if (stanzas.length < 1000) {
    execFileSync('apt-get', ['update', '-qq'], { stdio: ['ignore', 'ignore', 'inherit'] })
    stanzas = dump()
  }
  if (stanzas.length < 1000) throw new Error(`the package index has only ${stanzas.length} stanzas`)
  return stanzas
}

function dump(): Stanza[] {
  const text = execFileSync('apt-cache', ['dumpavail'], { maxBuffer: OUTPUT_BYTES_MAX }).toString('utf8')
  return text.split('\n\n').flatMap((stanza) => {
    const key = /^Package: (.+)$/m.exec(stanza)?.[1]
    return key === undefined ? [] : [{ key, text: stanza }]
  })
}
