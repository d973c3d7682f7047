/**
 * Validates deploy/ with `systemd-analyze` and with a private Kubernetes control plane on loopback, which `.ci/install-kubernetes` installs.
 * There is no kubelet, so the test reports the status of the pods itself.
 */
import { randomUUID } from 'node:crypto'
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { freePort } from '../support/node-process.ts'
import { documented, eventually, MANIFEST, Service, UNIT, Workspace } from './deploy-files.ts'
import { Pods } from './deploy-pods.ts'
import { root } from './support.ts'

const BIN = join(root, '.kubernetes/bin')

const workspace = new Workspace(BIN)
const servers: Service[] = []
const KUBECONFIG = workspace.path('kubeconfig')

afterAll(async () => {
  await Promise.all(servers.map((server) => server.stop('SIGKILL')))
  rmSync(workspace.directory, { recursive: true, force: true })
})

function launch(program: string, flags: Readonly<Record<string, string | number>>): Service {
  const server = new Service().launch([join(BIN, program), ...Object.entries(flags).map(([name, value]) => `--${name}=${value}`)], {})
  servers.push(server)
  return server
}

/** Runs a script in which `kubectl` uses only the private API server. */
function shell(script: string): Promise<string> {
  return workspace.shell(script, { KUBECONFIG })
}

function kubectl(words: string): Promise<string> {
  return shell(`kubectl -n tidemark ${words}`)
}

async function startControlPlane(): Promise<void> {
  if (!existsSync(join(BIN, 'kube-apiserver'))) throw new Error('Kubernetes is not installed; run .ci/install-kubernetes')
  const [etcd, peer] = [`http://127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`]
  const port = await freePort()
  const token = randomUUID()
  writeFileSync(workspace.path('tokens.csv'), `${token},test,test,system:masters\n`)
  await shell(`tidemark cert create --out api --host 127.0.0.1
    openssl genrsa -out api/accounts.key 2048
    kubectl config set-cluster test --server https://127.0.0.1:${port} --certificate-authority api/ca.pem
    kubectl config set-credentials test --token ${token}
    kubectl config set-context test --cluster test --user test
    kubectl config use-context test`)
  launch('etcd', {
    'data-dir': workspace.path('etcd'),
    'listen-client-urls': etcd,
    'advertise-client-urls': etcd,
    'listen-peer-urls': peer,
    'initial-advertise-peer-urls': peer,
    'initial-cluster': `default=${peer}`,
  })
  const apiServer = launch('kube-apiserver', {
    'etcd-servers': etcd,
    'bind-address': '127.0.0.1',
    'advertise-address': '127.0.0.1',
    'endpoint-reconciler-type': 'none',
    'secure-port': port,
    'tls-cert-file': workspace.path('api/node.pem'),
    'tls-private-key-file': workspace.path('api/node.key'),
    'token-auth-file': workspace.path('tokens.csv'),
    'authorization-mode': 'RBAC',
    'service-account-issuer': `https://127.0.0.1:${port}`,
    'service-account-key-file': workspace.path('api/accounts.key'),
    'service-account-signing-key-file': workspace.path('api/accounts.key'),
    'service-cluster-ip-range': '10.0.0.0/24',
    'disable-admission-plugins': 'TaintNodesByCondition',
  })
  await eventually(async () => {
    const { code } = await workspace.run(['kubectl', 'get', '--raw', '/readyz'], { KUBECONFIG })
    expect(code, apiServer.stderr.slice(-2000)).toBe(0)
  })
  const common = { kubeconfig: KUBECONFIG, 'secure-port': 0, 'leader-elect': 'false' }
  launch('kube-scheduler', common)
  launch('kube-controller-manager', {
    ...common,
    controllers: 'statefulset,serviceaccount,disruption,persistentvolume-binder',
    'flex-volume-plugin-dir': workspace.path('plugins'),
  })
}

/** Creates three machines, each large enough for all pods, and four volumes. */
async function createMachines(): Promise<void> {
  const machines = [1, 2, 3].map((number) => ({
    kind: 'Node',
    metadata: { name: `machine-${number}`, labels: { 'kubernetes.io/hostname': `machine-${number}` } },
    status: { capacity: { cpu: '64', memory: '256Gi', pods: '110' } },
  }))
  const volumes = [1, 2, 3, 4].map((number) => ({
    kind: 'PersistentVolume',
    metadata: { name: `volume-${number}` },
    spec: { capacity: { storage: '20Gi' }, accessModes: ['ReadWriteOnce'], hostPath: { path: workspace.path(`volume-${number}`) } },
  }))
  const items = [...machines, ...volumes].map((item) => ({ apiVersion: 'v1', ...item }))
  writeFileSync(workspace.path('machines.json'), JSON.stringify({ apiVersion: 'v1', kind: 'List', items }))
  await shell('kubectl create -f machines.json')
}

async function field(object: string, path: string): Promise<string> {
  return kubectl(`get ${object} --ignore-not-found -o jsonpath='${path}'`)
}

async function reportReady(ordinal: number): Promise<void> {
  const conditions = [{ type: 'Ready', status: 'True', lastTransitionTime: '2020-01-01T00:00:00Z' }]
  await kubectl(`patch pod tidemark-${ordinal} --subresource status -p '${JSON.stringify({ status: { phase: 'Running', conditions } })}'`)
}

async function isTerminating(ordinal: number): Promise<boolean> {
  return (await field(`pod tidemark-${ordinal}`, '{.metadata.deletionTimestamp}')) !== ''
}

describe('systemd-analyze', () => {
  it('verifies the unit without a warning', async () => {
    expect(await workspace.run(['systemd-analyze', 'verify', UNIT])).toEqual({ code: 0, stdout: '', stderr: '' })
  })

  it('rates the exposure of the unit at most 2.0 of 10', async () => {
    expect(await shell(`systemd-analyze security --offline=true --threshold=20 ${UNIT}`)).toContain('Overall exposure level')
  })
})

describe('Kubernetes', () => {
  beforeAll(async () => {
    await startControlPlane()
    await createMachines()
    await shell(documented('Install on Kubernetes'))
  })

  it('accepts the manifest with strict validation and without a warning, and the renewed Secret', async () => {
    expect(await shell(`kubectl apply --validate=strict --warnings-as-errors -f ${MANIFEST}`)).toContain('statefulset.apps/tidemark')
    expect(await shell(documented('Certificate renewal'))).toContain('secret/tidemark-tls replaced')
  })

  it('creates the pods under the restricted policy, and schedules each on its own machine', async () => {
    await expect(kubectl('run unrestricted --image tidemark:0.3.0')).rejects.toThrow('violates PodSecurity "restricted')
    await expect
      .poll(async () => (await field('pods', '{.items[*].spec.nodeName}')).split(' ').sort())
      .toEqual(['machine-1', 'machine-2', 'machine-3'])
    expect(await field('pods', String.raw`{.items[*].metadata.labels.apps\.kubernetes\.io/pod-index}`)).toBe('1 2 3')
  })

  it('neither updates nor evicts the next pod until the replaced pod is ready', async () => {
    for (const ordinal of [1, 2, 3]) await reportReady(ordinal)
    await expect.poll(() => field('pdb tidemark', '{.status.disruptionsAllowed}')).toBe('1')
    await kubectl('rollout restart statefulset/tidemark')
    await expect.poll(() => isTerminating(3)).toBe(true)
    await kubectl('delete pod tidemark-3 --force --wait=false')
    await expect.poll(() => field('statefulset tidemark', '{.status.updatedReplicas}')).toBe('1')
    await expect.poll(() => field('pdb tidemark', '{.status.disruptionsAllowed}')).toBe('0')
    writeFileSync(
      workspace.path('eviction.json'),
      JSON.stringify({ apiVersion: 'policy/v1', kind: 'Eviction', metadata: { name: 'tidemark-1' } }),
    )
    await expect(kubectl('create --raw /api/v1/namespaces/tidemark/pods/tidemark-1/eviction -f eviction.json')).rejects.toThrow(
      'disruption budget',
    )
    expect([await isTerminating(1), await isTerminating(2)]).toEqual([false, false])
    await reportReady(3)
    await expect.poll(() => isTerminating(2)).toBe(true)
  })

  it('does not schedule a fourth pod on three machines', async () => {
    await kubectl('scale statefulset/tidemark --replicas 4')
    await expect.poll(() => field('pod tidemark-4', '{.status.conditions[*].message}')).toContain('anti-affinity')
  })

  it("answers the HTTP probes of Go's client, which offers HTTP/2 as the kubelet does", async () => {
    const pods = await Pods.prepare(workspace)
    onTestFinished(() => pods.close())
    pods.start(1, 2, 3)
    await pods.untilReady(1, 2, 3)
    const server = `--server https://127.0.0.1:${pods.portOf(1)} --certificate-authority certs/ca.pem --token unused`
    for (const path of ['/readyz', '/livez']) expect(await shell(`kubectl ${server} get --raw ${path}`)).toBe('ok\n')
  })
})
