/**
 * Looks up the start time of a process on macOS and Windows. Both record the wall clock when they create a process, and do not change that
 * value when the clock is adjusted. Other systems derive it from the boot time, which moves with the clock.
 */
const LOOKUP_TIMEOUT_MS = 15_000

export function hasFixedStartTimes(): boolean {
  return process.platform === 'darwin' || process.platform === 'win32'
}

/** The start time in milliseconds since 1970, rounded down to a second. Undefined if the lookup fails. */
export async function processStartMs(pid: number): Promise<number | undefined> {
  const text = await (process.platform === 'win32' ? fromPowerShell(pid) : fromPs(pid)).catch(() => '')
  const startMs = /\d\d:\d\d:\d\d/.test(text) ? Date.parse(text) : Number.NaN
  return Number.isNaN(startMs) ? undefined : startMs
}

async function fromPs(pid: number): Promise<string> {
  return `${await outputOf('ps', ['-o', 'lstart=', '-p', String(pid)])} UTC`
}

function fromPowerShell(pid: number): Promise<string> {
  const script = [
    `$start = (Get-Process -Id ${pid}).StartTime`,
    // Without administrator rights, only CIM reports the start time of a service.
    `if (-not $start) { $start = (Get-CimInstance Win32_Process -Filter 'ProcessId=${pid}').CreationDate }`,
    "$start.ToUniversalTime().ToString('r')",
  ]
  return outputOf('powershell.exe', ['-NoProfile', '-NonInteractive', '-Command', script.join('; ')])
}

function outputOf(program: string, args: readonly string[]): Promise<string> {
  const { execFile } = process.getBuiltinModule('node:child_process')
  const options = { env: { ...process.env, LC_ALL: 'C', TZ: 'UTC0' }, timeout: LOOKUP_TIMEOUT_MS, windowsHide: true }
  return new Promise((resolve, reject) => {
    execFile(program, args, options, (error, stdout) => (error === null ? resolve(stdout.trim()) : reject(new Error(error.message))))
  })
}
