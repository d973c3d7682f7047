/**
 * Runs a project file or a dependency's tool with the required Node.js version, and installs what is missing:
 *
 *     node scripts/run.mjs <file.ts|file.mjs|tool> [arguments]
 *
 * This is the first thing that a fresh clone runs, so it works on Node.js 18 and has no dependencies. It runs `npm ci`, under a lock, if
 * package.json or package-lock.json changed since the last installation. It then finds a Node.js that runs TypeScript, starts it, forwards
 * signals and exits with its status. A failure is reported in one line that gives the cause and the fix.
 */
import { spawn, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { constants } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'

const root = dirname(dirname(fileURLToPath(import.meta.url)))
const modules = join(root, 'node_modules')
const stampFile = join(modules, '.tidemark-install.json')
const lockFile = join(root, '.install-lock')
const installing = 'TIDEMARK_INSTALLING'
const lockWaitMs = 15 * 60_000
const stuckMs = 20_000
const runningScripts = 'all packages unpacked, running install scripts'
const isWindows = process.platform === 'win32'
const nodeInPackage = join('bin', isWindows ? 'node.exe' : 'node')

class Failure extends Error {}

try {
  // The `npm ci` below runs the project's `prepare` script, which would deadlock waiting for the installation that started it.
  if (process.env[installing] !== undefined) process.exit()
  const [target = '', ...rest] = process.argv.slice(2)
  const lists = ['package.json', 'package-lock.json'].map((name) => readFileSync(join(root, name)))
  const fingerprint = createHash('sha256').update(Buffer.concat(lists)).digest('hex')
  const node = readyNode(fingerprint) ?? (await install(fingerprint))
  start(node, [entryOf(target), ...rest])
} catch (error) {
  const advice = error instanceof Failure ? '' : '; if a file of the project is lost or damaged, `git status` shows it'
  process.stderr.write(`tidemark: ${error.message}${advice}\n`)
  process.exitCode = 1
}

function readJson(...path) {
  const file = join(...path)
  return existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : undefined
}

/** The Node.js executable of the last installation, or undefined if that installation is out of date. */
function readyNode(fingerprint) {
  try {
    const stamp = readJson(stampFile)
    return stamp?.fingerprint === fingerprint && statSync(stamp.node).mtimeMs === stamp.nodeMtimeMs ? stamp.node : undefined
  } catch {
    return undefined // the stamp is unreadable or the executable is missing, so reinstall
  }
}

/**
 * Installs the dependencies and returns the Node.js executable to use. Of several concurrent processes, one installs and the others wait.
 */
async function install(fingerprint) {
  await takeLock()
  try {
    const byOther = readyNode(fingerprint)
    if (byOther) return byOther
    const args = ['ci', '--include=dev', '--include=optional']
    if (!isInStep()) await npm(args, 'installing its packages, once', 'cannot install its packages', unpackedOf(root))
    const node = await suitableNode()
    writeFileSync(stampFile, JSON.stringify({ fingerprint, node, nodeMtimeMs: statSync(node).mtimeMs }))
    return node
  } finally {
    rmSync(lockFile, { force: true })
  }
}

/** True if node_modules already matches the lock file, as after a manual `npm install`. */
function isInStep() {
  const listed = readJson(root, 'package.json')
  const wanted = readJson(root, 'package-lock.json')?.packages
  const present = readJson(modules, '.package-lock.json')?.packages
  if (!wanted || !present) return false
  const isSame = (kind) => JSON.stringify(wanted['']?.[kind]) === JSON.stringify(listed[kind])
  const isThere = (path) => present[path]?.version === wanted[path].version && existsSync(join(root, path))
  const isRight = (path) => path === '' || isThere(path) || (wanted[path].optional && !present[path])
  return ['dependencies', 'devDependencies', 'optionalDependencies'].every(isSame) && Object.keys(wanted).every(isRight)
}

/**
 * Acquires the installation lock. The lock file is outside node_modules, which `npm ci` empties. It contains the holder's pid, so that a
 * stale lock can be detected.
 */
async function takeLock() {
  for (const deadlineMs = Date.now() + lockWaitMs; ; await new Promise((resolve) => setTimeout(resolve, 200))) {
    try {
      return writeFileSync(lockFile, String(process.pid), { flag: 'wx' })
    } catch (error) {
      if (error.code !== 'EEXIST') throw new Failure(`cannot install its packages, because ${error.message}; make the directory writable`)
    }
    if (!isHeld()) rmSync(lockFile, { force: true })
    if (Date.now() > deadlineMs)
      throw new Failure(`timed out waiting for the process that holds ${lockFile}; stop it, or remove the file if no such process exists`)
  }
}

function isHeld() {
  try {
    const holder = readFileSync(lockFile, 'utf8')
    if (holder === '') return Date.now() - statSync(lockFile).mtimeMs < 10_000 // just created; the pid is not written yet
    return Number(holder) !== process.pid && process.kill(Number(holder), 0)
  } catch (error) {
    return error.code !== 'ESRCH' // just released, or the holder runs as another user
  }
}

/** Runs npm and reports its progress. npm's own output is shown only on failure. */
async function npm(args, doing, failure, unpacked) {
  const { npm_execpath: script = '', npm_node_execpath: node = process.execPath } = process.env
  const [command, ...first] = /npm-cli\.[cm]?js$/.test(script) ? [node, script] : ['npm']
  const child = spawn(command, [...first, ...args, '--no-audit', '--no-fund', '--loglevel=http'], {
    cwd: root,
    env: { ...process.env, [installing]: 'true' },
    shell: isWindows && command === 'npm',
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  const words = []
  let responses = 0
  const progress = startProgress(doing, () => unpacked() ?? `${responses} responses from the registry`)
  const onLine = (line) => {
    if (/^npm http fetch \S+ [23]\d\d /.test(line)) return responses++
    words.push(line)
    const [, url, reason] = /^npm http fetch \S+ (\S+) attempt \d+ failed with (\S+)/.exec(line) ?? []
    if (url) progress.say(`${new URL(url).host} fails (${reason}); npm tries again`)
  }
  for (const input of [child.stdout, child.stderr]) createInterface({ input }).on('line', onLine)
  const { error, code } = await new Promise((resolve) => {
    child.on('error', (error) => resolve({ error }))
    child.on('close', (code) => resolve({ code }))
  })
  progress.end()
  if (error) throw new Failure(`${failure}, because npm does not start (${error.code}); install Node.js with npm, then try again`)
  if (code === 0) return
  process.stderr.write(words.map((line) => `${line}\n`).join(''))
  throw new Failure(`${failure}, because \`npm ${args[0]}\` failed as it says above; fix that, then try again`)
}

/** Reports the current stage and elapsed time: on one updating line on a terminal, and otherwise as periodic log lines. */
function startProgress(doing, stage) {
  const isTerminal = process.stderr.isTTY === true
  const clear = isTerminal ? '\r\x1b[K' : ''
  const say = (text) => process.stderr.write(`${clear}tidemark: ${text}\n`)
  const begunMs = Date.now()
  let last
  let changedMs = begunMs
  const reportProgress = () => {
    const now = stage()
    if (now !== last) changedMs = Date.now()
    last = now
    const stuckFor = now === runningScripts ? 0 : Date.now() - changedMs
    const trouble = stuckFor < stuckMs ? '' : `; the registry is slow, nothing new for ${Math.round(stuckFor / 1000)} s`
    const text = `${Math.round((Date.now() - begunMs) / 1000)} s: ${now}${trouble}`
    if (isTerminal) process.stderr.write(`${clear}  ${text}`)
    else say(text)
  }
  say(`${doing} ...`)
  const timer = setInterval(reportProgress, isTerminal ? 1000 : 10_000)
  const end = () => {
    clearInterval(timer)
    process.stderr.write(clear)
  }
  return { say, end }
}

/**
 * Returns a function that describes the installation's progress, by counting unpacked packages. npm first creates all package directories,
 * then fills them, then runs the install scripts.
 */
function unpackedOf(project) {
  const paths = Object.keys(readJson(project, 'package-lock.json').packages ?? {}).filter((path) => path !== '')
  return () => {
    const wanted = paths.filter((path) => existsSync(join(project, path)))
    const there = wanted.filter((path) => existsSync(join(project, path, 'package.json'))).length
    if (wanted.length === 0) return undefined
    return there < wanted.length ? `${there} of ${wanted.length} packages` : runningScripts
  }
}

/**
 * Finds a Node.js executable that is new enough. Prefers that of the `node` package, if its install script ran, and then the current one.
 * Otherwise installs the platform's binary package.
 */
async function suitableNode() {
  for (const node of [join(modules, 'node', nodeInPackage), process.execPath]) if (isNewEnough(node)) return node
  const version = readJson(root, 'package.json').devDependencies.node
  const platform = `${isWindows ? 'win' : process.platform}-${isWindows && process.arch === 'ia32' ? 'x86' : process.arch}`
  const name = `${platform === 'darwin-arm64' ? 'node-bin' : 'node'}-${platform}`
  const prefix = join(modules, '.node')
  mkdirSync(prefix, { recursive: true })
  const args = ['install', '--prefix', prefix, '--no-save', '--no-package-lock', '--ignore-scripts', `${name}@${version}`]
  await npm(
    args,
    `fetching Node ${version}`,
    `needs Node 26.15 or newer, this is ${process.versions.node}, and it cannot fetch one`,
    () => undefined,
  )
  const fetched = join(prefix, 'node_modules', name, nodeInPackage)
  if (isNewEnough(fetched)) return fetched
  throw new Failure(`needs Node 26.15 or newer, and the one it fetched does not run on this system; install one, then try again`)
}

function isNewEnough(node) {
  const [major, minor] = (spawnSync(node, ['-p', 'process.versions.node'], { encoding: 'utf8' }).stdout ?? '').split('.').map(Number)
  return major > 26 || (major === 26 && minor >= 15)
}

/** Resolves a project file by its path, or a tool in node_modules/.bin to its JavaScript entry point. */
function entryOf(target) {
  if (/\.[cm]?[jt]s$/.test(target) && existsSync(join(root, target))) return join(root, target)
  const { dependencies, devDependencies } = readJson(root, 'package.json')
  for (const name of [target, ...Object.keys({ ...devDependencies, ...dependencies })]) {
    const file = readJson(modules, name, 'package.json')?.bin?.[target]
    if (file) return join(modules, name, file)
  }
  throw new Failure(`"${target}" is neither a file of the project (.ts, .mjs) nor a tool of its packages; check the spelling`)
}

function start(node, args) {
  const env = { ...process.env }
  const pathKey = Object.keys(env).find((key) => key.toLowerCase() === 'path') ?? 'PATH'
  env[pathKey] = [dirname(node), join(modules, '.bin'), env[pathKey]].filter(Boolean).join(delimiter)
  // Tests start hundreds of processes from the same source. Without the cache, each would strip types and compile it again.
  env.NODE_COMPILE_CACHE ??= join(modules, '.cache', 'compiled')
  const child = spawn(node, args, { stdio: 'inherit', env })
  let isSignalled = false
  const pass = (signal) => {
    isSignalled = true
    // A terminal sends SIGINT to the whole foreground process group, so forwarding it would deliver it twice.
    if (signal !== 'SIGINT' || !process.stdin.isTTY) child.kill(signal)
  }
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, pass)
  // npm starts this script through a shell, which exits on a signal without forwarding it. So poll for the exit of the parent process, and
  // treat that as SIGTERM.
  const parent = process.ppid
  if (env.npm_lifecycle_event) setInterval(() => process.ppid === parent || isSignalled || pass('SIGTERM'), 500)
  child.on('error', (error) =>
    process.stderr.write(`tidemark: cannot start ${node} (${error.code}); remove node_modules, then try again\n`),
  )
  child.on('close', (code, signal) => process.exit(code ?? 128 + (constants.signals[signal] ?? 1)))
}
