import type { VNode } from 'preact'
import { useEffect, useErrorBoundary, useRef, useState } from 'preact/hooks'
import { reachable } from '../api/client.ts'
import { can, useTenant } from '../api/index.ts'
import type { Caller } from '../api/session.ts'
import { href, navigate, route, useRoute } from '../router.ts'
import { useStore } from '../store.ts'
import { Button, Confirmations, Empty, Icon, Notice, Page, TenantPicker, Text, Toasts } from '../ui/index.ts'
import { SCREENS, type Screen } from './screens.ts'
import { theme, toggleTheme } from './theme.ts'

interface FrameProps {
  caller: Caller
  /** Signs the user out. Null if the node requires no API token. */
  onSignOut: (() => unknown) | null
}

/** The sidebar, the top bar and the current screen. */
export function Frame({ caller, onSignOut }: FrameProps): VNode {
  const { path } = useRoute()
  const tenant = useTenant()
  const isReachable = useStore(reachable)
  const [isMenuOpen, setMenuOpen] = useState(false)
  const main = useRef<HTMLElement>(null)
  const allowed = SCREENS.filter(({ needs }) => can(needs))
  const home = allowed.find(({ id }) => id === 'overview' || id === 'clients')
  const screen = path.length === 0 ? home : SCREENS.find(({ id }) => id === path[0])

  useEffect(() => {
    document.title = `${screen?.title ?? 'Not found'} · FlockMQ`
    setMenuOpen(false)
    scrollTo(0, 0)
  }, [path.join('/')])

  return (
    <div class={isMenuOpen ? 'frame menu-open' : 'frame'}>
      <header class="sidebar">
        <button type="button" class="button skip" onClick={() => main.current!.focus()}>
          Skip to content
        </button>
        <div class="brand">
          <img src="icon.svg" alt="" width="26" height="26" />
          FlockMQ
          <button
            type="button"
            class="button ghost menu"
            aria-label="Menu"
            aria-expanded={isMenuOpen}
            onClick={() => setMenuOpen(!isMenuOpen)}
          >
            <Icon name={isMenuOpen ? 'close' : 'menu'} />
          </button>
        </div>
        <Navigation screens={allowed} current={screen} />
        <Account caller={caller} onSignOut={onSignOut} />
      </header>
      <main ref={main} tabIndex={-1}>
        <div class="topbar">
          {screen?.perTenant ? (
            <TenantSelector />
          ) : (
            <span class="muted">{screen && `${screen.group} / ${screen.title}`}</span>
          )}
          <span class={`connection tone-${isReachable ? 'ok' : 'bad'}`}>
            {isReachable ? 'Live' : 'Offline'} <span class="muted wide">{location.host}</span>
          </span>
        </div>
        {!isReachable && (
          <Notice tone="bad" title="This node does not respond.">
            The data below is stale. The console reconnects by itself; you can also open it on another node.
          </Notice>
        )}
        <Content key={`${screen?.id}/${tenant}`} screen={screen} />
      </main>
      <Confirmations />
      <Toasts />
    </div>
  )
}

function Navigation({ screens, current }: { screens: readonly Screen[]; current: Screen | undefined }): VNode {
  return (
    <nav aria-label="Screens">
      {screens.map(({ id, title, group }, index) => (
        <>
          {group !== screens[index - 1]?.group && <div class="nav-group">{group}</div>}
          <a href={href([id])} aria-current={id === current?.id ? 'page' : undefined}>
            <Icon name={id} />
            {title}
          </a>
        </>
      ))}
    </nav>
  )
}

function Account({ caller, onSignOut }: FrameProps): VNode {
  const other = useStore(theme) === 'dark' ? 'light' : 'dark'
  return (
    <div class="account">
      <div>
        <Text value={onSignOut === null ? 'Local access' : caller.name} max={40} />
        <small>{caller.role}</small>
      </div>
      <a class="button ghost small" href="../api/docs" aria-label="API reference" title="API reference">
        <Icon name="book" />
      </a>
      <Button variant="ghost" small icon="theme" label={`Use the ${other} theme`} onClick={toggleTheme} />
      {onSignOut && <Button variant="ghost" small icon="exit" label="Sign out" onClick={onSignOut} />}
    </div>
  )
}

function Content({ screen }: { screen: Screen | undefined }): VNode {
  const [error, retry] = useErrorBoundary((cause) => reportError(cause))
  if (screen === undefined) {
    return (
      <Page title="Not found">
        <Empty title="There is no such page">Choose a screen from the menu.</Empty>
      </Page>
    )
  }
  if (!can(screen.needs)) {
    return (
      <Page title={screen.title}>
        <Empty icon="key" title="Your token does not allow this screen">
          Sign in with a token that has a higher API role, or that is not restricted to a tenant.
        </Empty>
      </Page>
    )
  }
  if (!error) return <screen.View />
  return (
    <Page title={screen.title}>
      <Notice tone="bad" title="This screen failed." action={<Button onClick={retry}>Retry</Button>}>
        If the cluster was upgraded, reload the page. <Text value={String(error)} />
      </Notice>
    </Page>
  )
}

/** Selects the tenant whose data the screen shows. */
function TenantSelector(): VNode {
  const tenant = useTenant()
  // When switching tenants, keep only the first segment of the URL path, which selects the screen. The other segments
  // refer to objects of the previous tenant.
  const choose = (name: string) => navigate(route.value.path.slice(0, 1), { tenant: name })
  return (
    <div class="tenant-selector">
      <span class="muted">Tenant</span>{' '}
      {can('GET /tenants') ? <TenantPicker label="Tenant" value={tenant} onChange={choose} /> : <Text value={tenant} />}
    </div>
  )
}
