/** The CPU time of the calling thread. Unlike elapsed time, it depends little on the other processes of the machine. */
export function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}
