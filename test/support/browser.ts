/** Launches the locally installed Chromium or Chrome, for the console's tests and screenshots. */
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { type Browser, chromium } from 'playwright-core'

/** In order of preference. The headless shell opens a page with a quarter of the CPU time, because it has no browser user interface. */
const NAMES = ['chromium-headless-shell', 'chromium', 'chromium-browser', 'google-chrome', 'google-chrome-stable']

/** Disables background network traffic, and resolves no host except 127.0.0.1. */
const ARGUMENTS = [
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-quic',
  '--disable-sync',
  '--no-first-run',
  '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
]

/** The timeout for installing Chromium. It must be shorter than the timeout of a test hook. */
const INSTALL_TIMEOUT_MS = 170_000

/**
 * Launches the browser, or returns undefined if none is installed. In CI, it first installs Debian's Chromium if running as root, and
 * throws if there is still no browser, so that tests are not skipped.
 */
export async function openBrowser(): Promise<Browser | undefined> {
  const isCi = process.env['CI'] !== undefined
  const output = isCi && process.getuid?.() === 0 ? install() : ''
  const executablePath = find()
  if (executablePath !== undefined) return chromium.launch({ executablePath, args: ARGUMENTS })
  if (isCi) throw new Error(`CI is set, but none of ${NAMES.join(', ')} is on the PATH: the console cannot be tested.\n${output}`)
  return undefined
}

function find(): string | undefined {
  const directories = (process.env['PATH'] ?? '').split(delimiter)
  return NAMES.flatMap((name) => directories.map((directory) => join(directory, name))).find((path) => existsSync(path))
}

/**
 * Installs Chromium unless there is a browser, and returns the error output. Test files run in parallel: the lock keeps them from running
 * `apt-get` at the same time, and from starting a browser that is only partly installed.
 */
function install(): string {
  const apt = 'apt-get -o DPkg::Lock::Timeout=60'
  const present = NAMES.map((name) => `command -v ${name}`).join(' || ')
  const add = `${apt} install -y --no-install-recommends`
  const script = `${present} || { ${apt} update; ${add} chromium-headless-shell || ${add} chromium; }`
  const { error, stderr } = spawnSync('flock', [join(tmpdir(), 'tidemark-chromium.lock'), 'sh', '-c', script], {
    stdio: ['ignore', 'ignore', 'pipe'],
    encoding: 'utf8',
    timeout: INSTALL_TIMEOUT_MS,
  })
  return error?.message ?? stderr
}
