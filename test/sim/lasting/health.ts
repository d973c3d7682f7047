/** Checks what `/healthz` and `/readyz` report during a lasting fault, and after it. */
import type { HealthReason } from '../../../broker/telemetry/warnings.ts'
import type { SimNode } from '../node.ts'
import type { LastingFault, Target } from './faults.ts'
import type { WorkloadParts } from './workload.ts'

interface Finding extends HealthReason {
  readonly reporter: SimNode
}

/** Checks that health names the faulty node and no other. */
export async function checkHealth(parts: WorkloadParts, fault: LastingFault, { victim, peer }: Target, when: string): Promise<void> {
  const { cluster, http, report } = parts
  const suspects = fault.isOnLink ? [victim, peer] : [victim]
  const findings = await findingsOf(parts)
  // A warning starts with its subject. Its evidence can mention other nodes.
  const isAboutSuspect = ({ message }: Finding): boolean =>
    suspects.some(({ nodeId }) => nodeId === Number(/node (\d+)/.exec(message)?.[1]))
  // A node whose heartbeats do not arrive is reported as down.
  const isDown = fault.mayLoseSession === true && suspects.some(({ nodeId }) => cluster.image.nodes.get(nodeId)?.fenced === true)
  if (fault.warning !== undefined && !isDown && !findings.some((one) => one.code === fault.warning && isAboutSuspect(one))) {
    const codes = [...new Set(findings.map(({ code }) => code))].join(', ')
    report('unnamed', `${when}, no ${fault.warning} warning names node ${victim.nodeId}; health reports ${codes || 'nothing'}`)
  }
  for (const finding of findings) {
    if (suspects.includes(finding.reporter)) continue
    if (finding.code === 'NO_CONTROLLER' || (finding.code === 'NODE_DEGRADED' && !isAboutSuspect(finding)))
      report(finding.code, `${when}, ${describe(finding)}`)
  }
  for (const node of cluster.nodes) {
    const mustBeReady = fault.keepsServing === true || !suspects.includes(node)
    if (!mustBeReady && !fault.isUnready) continue
    const { status } = await cluster.run(http.request(node, '/readyz'))
    if ((status === 200) !== mustBeReady) report('readiness', `${when}, /readyz of node ${node.nodeId} returns ${status}`)
  }
  if (fault.hasUnreadyEnd !== true) return
  const responses = await cluster.run(Promise.all(suspects.map((node) => http.request(node, '/readyz'))))
  const readyCount = responses.filter(({ status }) => status === 200).length
  if (readyCount !== 1) report('readiness', `${when}, ${readyCount} ends of the broken link pass /readyz`)
}

/** Waits until no node reports a problem or a degraded node. */
export async function checkReadmission(parts: WorkloadParts, timeoutMs: number): Promise<void> {
  const { cluster, report } = parts
  for (const untilMs = cluster.time.nowMs + timeoutMs; ; await cluster.advance(1000)) {
    const [finding] = await findingsOf(parts)
    if (finding === undefined) return
    if (cluster.time.nowMs > untilMs) return report('readmission', `${timeoutMs / 1000} s after the repair, ${describe(finding)}`)
  }
}

/** The problems and warnings of all nodes that respond. */
async function findingsOf({ cluster, http }: WorkloadParts): Promise<Finding[]> {
  const findings: Finding[] = []
  for (const reporter of cluster.nodes) {
    if (!reporter.isUp || reporter.life?.process.isPaused === true) continue
    const { text } = await cluster.run(http.request(reporter, '/healthz'))
    const { reasons, warnings = [] } = JSON.parse(text) as { reasons: HealthReason[]; warnings?: HealthReason[] }
    findings.push(...[...reasons, ...warnings].map((reason) => ({ ...reason, reporter })))
  }
  return findings
}

function describe({ reporter, code, message }: Finding): string {
  return `node ${reporter.nodeId} reports ${code}: ${message}`
}
