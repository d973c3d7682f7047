/** Checks of the files in deploy/monitoring/ that need no cluster. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { CORE_SCHEMA, load, mergeTag } from 'js-yaml'
import { readComposeFile } from '../../../scripts/compose-file.ts'
import { root } from '../../../scripts/tools.ts'
import { promtool, requirePrometheus } from '../../support/prometheus.ts'
import { ALERTS, DASHBOARDS, MONITORING, read } from './monitoring-files.ts'

const RULE_TESTS = 'test/integration/monitoring/alerts.test.yml'
const RUNBOOK_PAGES = ['docs/operations/cluster-alerts.md', 'docs/operations/application-alerts.md']

describe('the alerting rules', () => {
  it('pass promtool and their unit tests', ({ skip }) => {
    const programs = requirePrometheus(skip)
    expect(promtool(programs, 'check', 'config', join(MONITORING, 'prometheus.yml'))).toContain(`${ALERTS.length} rules found`)
    expect(promtool(programs, 'test', 'rules', join(root, RULE_TESTS))).toContain('SUCCESS')
  })

  it('each have a firing and a non-firing test case', () => {
    const { tests } = load(read(RULE_TESTS)) as { tests: { alert_rule_test: { alertname: string; exp_alerts: unknown[] }[] }[] }
    const cases = tests.flatMap((test) => test.alert_rule_test).map((one) => `${one.alertname} ${one.exp_alerts.length > 0}`)
    expect(new Set(cases)).toEqual(new Set(ALERTS.flatMap(({ alert }) => [`${alert} true`, `${alert} false`])))
  })

  it('each link to their own runbook, which states their severity', () => {
    const runbooks = RUNBOOK_PAGES.flatMap((page) =>
      Array.from(read(page).matchAll(/^## (.+)\n\n`(Tidemark\w+)` \((\w+)\)/gm), ([, heading = '', alert, severity]) => ({
        alert,
        severity,
        url: `{{ $externalLabels.tidemark_docs_url }}${page}#${heading.toLowerCase().replaceAll(' ', '-')}`,
      })),
    )
    expect(runbooks).toEqual(
      ALERTS.map(({ alert, labels, annotations }) => ({ alert, severity: labels.severity, url: annotations.runbook_url })),
    )
  })

  it('keep the cluster label in every aggregation and match', () => {
    for (const { expr } of ALERTS) expect(expr).not.toMatch(/\b(by|on) \((?!cluster\b)|\b(sum|max|min|count) ?\(/)
  })
})

it.each(DASHBOARDS)('the panels of "$title" are documented, and query the selected data source and cluster', ({ panels, templating }) => {
  expect(templating.list[0]).toMatchObject({ name: 'datasource', type: 'datasource' })
  expect(panels.length).toBeLessThanOrEqual(12)
  for (const { title, description, datasource, fieldConfig, targets } of panels) {
    expect(description, title).toMatch(/\.$/)
    expect(fieldConfig.defaults.unit, title).toMatch(/\w/)
    expect(datasource.uid, title).toMatch(/^\$\{datasource\}$/)
    for (const { expr } of targets) {
      expect(expr).toContain('cluster="$cluster"')
      // Two coordinators can report the same partition during a failover.
      if (/tidemark_(group|queue|dead)_/.test(expr)) expect(expr).toMatch(/^(sum by \([^)]+\) \()?max by/)
    }
  }
})

describe('the monitoring profile of docker-compose.yml', () => {
  type Service = { readonly profiles?: string[]; readonly image: string; readonly ports: string[]; readonly volumes: unknown[] }
  const servicesOf = (file: string) =>
    (load(read(file), { schema: CORE_SCHEMA.withTags(mergeTag) }) as { services: Record<string, Service> }).services

  it('pins its images, publishes its ports on loopback and mounts files that exist', () => {
    const services = Object.values(servicesOf('docker-compose.yml')).filter(({ profiles }) => profiles?.includes('monitoring'))
    expect(services).toHaveLength(2)
    for (const { image, ports } of services) {
      expect(image).toMatch(/:v?\d+\.\d+\.\d+$/)
      expect(ports).toEqual([expect.stringMatching(/^127\.0\.0\.1:/)])
    }
    const mounts = `${read('docker-compose.yml')}${read('docker-compose.secure.yml')}`.match(/\.\/deploy\/[^:]+/g)
    expect(mounts?.filter((path) => !existsSync(join(root, path)))).toEqual([])
  })

  it.each(['prometheus.yml', 'prometheus.secure.yml'])('%s scrapes every node', (name) => {
    const targets = readComposeFile().services.map((service) => `${service.name}:${service.insidePort}`)
    expect(load(read(`deploy/monitoring/${name}`))).toMatchObject({ scrape_configs: [{ static_configs: [{ targets }] }] })
  })

  it('mounts the credentials that prometheus.secure.yml reads, and no others', () => {
    const mounted = JSON.stringify(servicesOf('docker-compose.secure.yml')['prometheus']).match(/\/certs\/[\w.]+/g)
    expect(new Set(mounted)).toEqual(new Set(read('deploy/monitoring/prometheus.secure.yml').match(/\/certs\/[\w.]+/g)))
  })
})
