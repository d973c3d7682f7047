/** The suites of `npm run soak`. The sizes of their runs assume the speed of one core of a small cloud machine. */
import { NamespaceNetwork } from '../chaos/namespaces.ts'
import { CuttableDisk } from '../crash/cuttable-disk.ts'
import { findWeed, S3_SERVER_MISSING } from '../support/s3-server.ts'
import type { Suite } from './soak.ts'

/** The time that a chaos run needs to start, to recover from its last fault and to check its history. */
const CHAOS_OVERHEAD_SECONDS = 45

/**
 * With the default clients, six nodes on two slow cores need over a second per request. The groups then cannot keep their 3 s sessions,
 * even without a fault. `chaos --overload` is the test for that condition.
 */
const FEWER_CLIENTS = '--producers 2 --readers 1 --members 2 --workers 2 --kafka 1 --http 1 --rate 25'

export const SUITES: readonly Suite[] = [
  simulation('simulation', 8, '--again 10'),
  { name: 'pipelines', minSeconds: 10, command: (seed, seconds) => `npm run sim:pipelines -- --from ${seed} --seeds ${seconds - 5}` },
  pipelines('job-pipelines', 5, 'jobs'),
  pipelines('single-job-pipelines', 5, 'single-jobs'),
  pipelines('mirror-pipelines', 4, 'mirrors'),
  pipelines('amqp-pipelines', 5, 'amqp'),
  pipelines('mixed-pipelines', 5, 'mixed'),
  pipelines('workflow-pipelines', 15, 'workflows'),
  {
    name: 'fuzz',
    minSeconds: 45,
    command: (seed, seconds) => `npm run fuzz -- --seed ${seed} --executions ${(seconds - 30) * 8000}`,
  },
  {
    name: 'crash-images',
    minSeconds: 10,
    command: (seed, seconds) => `npm run crash -- --from ${seed} --images ${seconds * 250} --first-failure`,
  },
  {
    name: 'crash-images-quorum',
    minSeconds: 30,
    command: (seed, seconds) => `npm run crash:quorum -- --from ${seed} --images ${seconds * 60}`,
  },
  simulation('simulation-long', 40, '--once --fault-ms 30000'),
  simulation('simulation-shipped', 25, '--once --fault-ms 120000 --calm 3 --shipped'),
  simulation('simulation-lasting', 10, '--once --lasting'),
  {
    name: 'damage',
    minSeconds: 40,
    command: (seed, seconds) => `npm run damage -- --seed ${seed} --cells ${seconds - 30}`,
  },
  {
    name: 'power-cuts',
    minSeconds: 20,
    command: (seed, seconds) => `npm run crash:power -- --seed ${seed} --cuts ${Math.floor(seconds / 5)}`,
    whyUnavailable() {
      const disk = CuttableDisk.make()
      disk?.close()
      return disk === undefined ? 'needs root on Linux, mkfs.xfs and mkfs.ext4' : undefined
    },
  },
  chaos('chaos', 1, '--auth'),
  // In a shorter run, a workload may complete no operation, which is an anomaly.
  { ...chaos('chaos-all-features', 3, '--all-features'), whyUnavailable: () => (findWeed() === undefined ? S3_SERVER_MISSING : undefined) },
  // A period takes about a minute, and longer if the victim is on probation.
  chaos('chaos-lasting', 3, `--lasting --auth ${FEWER_CLIENTS}`),
  chaos('chaos-machines', 1, `--cores 4 ${FEWER_CLIENTS}`),
  chaos('chaos-racks', 1, '--racks'),
  chaos('chaos-split', 1, `--roles split ${FEWER_CLIENTS}`),
  { ...chaos('chaos-namespaces', 1, '--network namespaces'), whyUnavailable: whyNoNamespaces },
]

function whyNoNamespaces(): string | undefined {
  const network = NamespaceNetwork.open()
  if (typeof network === 'string') return network
  network.remove()
  return undefined
}

function simulation(name: string, secondsPerSeed: number, flags: string): Suite {
  return {
    name,
    minSeconds: 2 * secondsPerSeed,
    command: (seed, seconds) => `npm run sim -- --from ${seed} --seeds ${Math.floor(seconds / secondsPerSeed)} ${flags} --first-failure`,
  }
}

function pipelines(name: string, secondsPerSeed: number, workload: string): Suite {
  return {
    name,
    minSeconds: 15,
    command: (seed, seconds) =>
      `npm run sim:pipelines -- --from ${seed} --seeds ${Math.floor(seconds / secondsPerSeed)} --workload ${workload}`,
  }
}

function chaos(name: string, minMinutes: number, flags: string): Suite {
  return {
    name,
    minSeconds: 60 * minMinutes + CHAOS_OVERHEAD_SECONDS,
    isExclusive: true,
    command: (seed, seconds) => `npm run chaos -- --seed ${seed} --minutes ${Math.floor((seconds - CHAOS_OVERHEAD_SECONDS) / 60)} ${flags}`,
  }
}
