/** Reads the files in deploy/monitoring/. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { load } from 'js-yaml'
import { root } from '../../../scripts/tools.ts'

export const MONITORING = join(root, 'deploy/monitoring')

export interface AlertRule {
  readonly alert: string
  readonly expr: string
  readonly labels: { readonly severity: string }
  readonly annotations: { readonly summary: string; readonly runbook_url: string }
}

export interface Dashboard {
  readonly title: string
  readonly templating: { readonly list: readonly { readonly name: string; readonly type: string; readonly query: string }[] }
  readonly panels: readonly {
    readonly title: string
    readonly description: string
    readonly datasource: { readonly uid: string }
    readonly fieldConfig: { readonly defaults: { readonly unit: string } }
    readonly targets: readonly { readonly expr: string; readonly legendFormat: string }[]
  }[]
}

/** Reads a file by its path from the repository root. */
export function read(path: string): string {
  return readFileSync(join(root, path), 'utf8')
}

export const ALERTS = (load(read('deploy/monitoring/alerts.yml')) as { groups: { rules: AlertRule[] }[] }).groups.flatMap(
  ({ rules }) => rules,
)

export const DASHBOARDS = readdirSync(join(MONITORING, 'grafana/dashboards')).map(
  (name) => JSON.parse(read(`deploy/monitoring/grafana/dashboards/${name}`)) as Dashboard,
)
