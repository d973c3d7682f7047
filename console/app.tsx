/** The console's root component: routing, navigation and the current user. */
import { useEffect, useState } from 'preact/hooks'
import { endSession, isLoggedIn, onUnauthenticated } from './api/call.ts'
import { loadSession } from './api/session.ts'
import { useLoaded } from './api/use-loaded.ts'
import icon from './icon.svg'
import { AccessPage } from './pages/access.tsx'
import { ClusterPage } from './pages/cluster.tsx'
import { ExchangesPage } from './pages/exchanges.tsx'
import { GroupPage } from './pages/group.tsx'
import { GroupsPage } from './pages/groups.tsx'
import { LogIn } from './pages/log-in.tsx'
import { MirrorPage } from './pages/mirror.tsx'
import { MirrorsPage } from './pages/mirrors.tsx'
import { OverviewPage } from './pages/overview.tsx'
import { QueuePage } from './pages/queue.tsx'
import { QueuesPage } from './pages/queues.tsx'
import { RoutePage } from './pages/route.tsx'
import { RoutesPage } from './pages/routes.tsx'
import { RunPage } from './pages/run.tsx'
import { SchemasPage } from './pages/schemas.tsx'
import { SubjectPage } from './pages/subject.tsx'
import { TopicPage } from './pages/topic.tsx'
import { TopicsPage } from './pages/topics.tsx'
import { UserPage } from './pages/user.tsx'
import { WebhookPage } from './pages/webhook.tsx'
import { WebhooksPage } from './pages/webhooks.tsx'
import { WorkflowPage, WorkflowsPage } from './pages/workflows.tsx'
import { Gaps, Problem, Staleness } from './parts/notices.tsx'
import { hrefOf, type Route, useRoute } from './parts/route.ts'
import { Shortcuts, useShortcuts } from './parts/shortcuts.tsx'
import { Theme } from './parts/theme.tsx'

/** The top-level pages. The keyboard shortcut of a page is `g` followed by its `key`. */
export const PAGES = [
  { name: 'overview', title: 'Overview', key: 'o' },
  { name: 'topics', title: 'Topics', key: 't' },
  { name: 'groups', title: 'Groups', key: 'g' },
  { name: 'queues', title: 'Queues', key: 'q' },
  { name: 'workflows', title: 'Workflows', key: 'f' },
  { name: 'exchanges', title: 'Exchanges', key: 'e' },
  { name: 'routes', title: 'Routes', key: 'r' },
  { name: 'webhooks', title: 'Webhooks', key: 'w' },
  { name: 'schemas', title: 'Schemas', key: 's' },
  { name: 'mirrors', title: 'Mirrors', key: 'm' },
  { name: 'cluster', title: 'Cluster', key: 'c' },
  { name: 'access', title: 'Access', key: 'a' },
] as const

function useLogin() {
  const [needsLogin, setNeedsLogin] = useState(false)
  const [logOutError, setLogOutError] = useState<Error>()
  const askForLogin = (): void => setNeedsLogin(true)
  useEffect(() => onUnauthenticated(askForLogin), [])
  const loggedIn = (): void => {
    setLogOutError(undefined)
    setNeedsLogin(false)
  }
  const leave = (): void => void endSession().catch(setLogOutError).then(askForLogin)
  return { needsLogin, logOutError, askForLogin, loggedIn, leave }
}

export function App() {
  const route = useRoute()
  const { needsLogin, logOutError, askForLogin, loggedIn, leave } = useLogin()
  const session = useLoaded(() => loadSession(), [needsLogin], 0)
  const [showsShortcuts, setShowsShortcuts] = useState(false)
  useShortcuts(PAGES, () => setShowsShortcuts(true))
  const [page = 'overview'] = route.path
  const title = PAGES.find(({ name }) => name === page)?.title ?? 'Not found'
  useEffect(() => {
    document.title = `${route.path[1] ?? title} · tidemark`
  }, [title, route.path[1]])
  if (needsLogin) return <LogIn logOutError={logOutError} onDone={loggedIn} />
  const { value, error } = session
  return (
    <>
      <a class="skip" href="#main" onClick={skip}>
        Skip to content
      </a>
      <aside>
        <a class="brand" href={hrefOf([])}>
          <img src={icon} alt="" width="22" height="22" /> tidemark
        </a>
        <nav aria-label="Pages">
          {PAGES.map(({ name, title, key }) => (
            <a key={name} href={hrefOf([name])} aria-current={name === page ? 'page' : undefined} title={`g ${key}`}>
              {title}
            </a>
          ))}
        </nav>
        <footer>
          {value !== undefined && (
            <p title={`cluster ${value.clusterId}`}>
              node {value.nodeId} · {value.version}
              {value.mode === 'read-only' && ' · read-only'}
            </p>
          )}
          {value !== undefined && value.user !== null && <p>{value.user}</p>}
          <div>
            <Theme />
            {isLoggedIn() && (
              <button type="button" class="plain" onClick={leave}>
                Log out
              </button>
            )}
            {value?.hasUsers === true && !isLoggedIn() && (
              <button type="button" class="plain" onClick={askForLogin}>
                Log in
              </button>
            )}
          </div>
        </footer>
      </aside>
      <main id="main" tabIndex={-1}>
        <Problem error={error} />
        <Gaps />
        <Page key={route.path.join('/')} route={route} />
        <Staleness />
      </main>
      {showsShortcuts && <Shortcuts pages={PAGES} onClose={() => setShowsShortcuts(false)} />}
    </>
  )
}

function Page({ route }: { readonly route: Route }) {
  const [page = 'overview', name, second] = route.path
  switch (page) {
    case 'overview':
      return <OverviewPage />
    case 'topics':
      return name === undefined ? <TopicsPage route={route} /> : <TopicPage topic={name} route={route} />
    case 'groups':
      return name === undefined ? <GroupsPage route={route} /> : <GroupPage group={name} />
    case 'queues':
      return name === undefined || second === undefined ? (
        <QueuesPage route={route} />
      ) : (
        <QueuePage topic={name} group={second} route={route} />
      )
    case 'workflows':
      if (name === undefined) return <WorkflowsPage route={route} />
      return second === undefined ? (
        <WorkflowPage workflow={name} route={route} />
      ) : (
        <RunPage name={{ workflow: name, id: second }} route={route} />
      )
    case 'exchanges':
      return <ExchangesPage route={route} />
    case 'routes':
      return name === undefined ? <RoutesPage route={route} /> : <RoutePage name={name} />
    case 'webhooks':
      return name === undefined ? <WebhooksPage route={route} /> : <WebhookPage name={name} />
    case 'schemas':
      return name === undefined ? <SchemasPage route={route} /> : <SubjectPage subject={name} route={route} />
    case 'mirrors':
      return name === undefined ? <MirrorsPage /> : <MirrorPage name={name} />
    case 'cluster':
      return <ClusterPage route={route} />
    case 'access':
      return name === undefined ? <AccessPage route={route} /> : <UserPage user={name} />
    default:
      return (
        <p class="empty">
          Page not found. <a href={hrefOf([])}>Overview</a>
        </p>
      )
  }
}

/** Handles the "Skip to content" link. It moves the focus without following the link, because the router would treat `#main` as a page. */
function skip(event: Event): void {
  event.preventDefault()
  document.getElementById('main')?.focus()
}
