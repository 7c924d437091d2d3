import type { ComponentChildren, VNode } from 'preact'
import { Icon } from './icon.tsx'

export type Tone = 'neutral' | 'info' | 'ok' | 'warn' | 'bad'

interface SectionProps {
  title?: ComponentChildren
  description?: ComponentChildren
  actions?: ComponentChildren
  children?: ComponentChildren
}

/** The frame of a view. Its children are stacked with a gap. `back` links to the parent view. */
export function Page(props: SectionProps & { back?: { href: string; label: string } }): VNode {
  const { title, description, actions, back, children } = props
  return (
    <div class="page">
      <div class="page-header">
        <div>
          {back && (
            <a class="back" href={back.href}>
              <Icon name="left" />
              {back.label}
            </a>
          )}
          <h1>{title}</h1>
          {description && <p class="muted">{description}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </div>
      {children}
    </div>
  )
}

/** Renders a panel of the web console. With `flush`, the panel's body has no padding, which suits a table. */
export function Card({ title, description, actions, flush, children }: SectionProps & { flush?: boolean }): VNode {
  return (
    <section class="card">
      {(title || actions) && (
        <div class="card-header">
          <div>
            {title && <h2>{title}</h2>}
            {description && <p class="muted">{description}</p>}
          </div>
          {actions && <div class="row">{actions}</div>}
        </div>
      )}
      <div class={flush ? 'card-body flush' : 'card-body'}>{children}</div>
    </section>
  )
}

interface StatProps {
  label: string
  value: ComponentChildren
  hint?: ComponentChildren
  tone?: Tone | undefined
}

/** A headline number. Put several in a `<div class="stats">`. */
export function Stat({ label, value, hint, tone = 'neutral' }: StatProps): VNode {
  return (
    <div class={`stat tone-${tone}`}>
      <div class="stat-label">{label}</div>
      <div class="stat-value">{value}</div>
      {hint && <div class="stat-hint">{hint}</div>}
    </div>
  )
}

/** A small status label. The tones `ok`, `warn` and `bad` also show an icon, so that colour is not the only signal. */
export function Badge({ tone = 'neutral', children }: { tone?: Tone | undefined; children: ComponentChildren }): VNode {
  return (
    <span class={`badge tone-${tone}`}>
      {tone !== 'neutral' && tone !== 'info' && <Icon name={tone === 'ok' ? 'check' : tone} />}
      {children}
    </span>
  )
}

/** Renders a list of labels with their values. Items that are false or null are skipped. */
export function Details({ items }: { items: readonly (readonly [string, ComponentChildren] | false | null)[] }): VNode {
  return (
    <dl class="details">
      {items.map(
        (item) =>
          item && (
            <div key={item[0]}>
              <dt>{item[0]}</dt>
              <dd>{item[1]}</dd>
            </div>
          ),
      )}
    </dl>
  )
}

/** Shows usage against a limit. The bar turns amber at 80 % and red at 95 %. */
export function Meter({ label, value, max }: { label: string; value: number; max: number }): VNode {
  const share = max > 0 ? Math.min(value / max, 1) : 0
  const tone = share >= 0.95 ? 'bad' : share >= 0.8 ? 'warn' : 'info'
  // Browsers style the `<meter>` element inconsistently. So draw the bar with a `<span>`, and keep a hidden `<meter>`
  // for screen readers.
  return (
    <span class={`meter tone-${tone}`}>
      <span class="meter-bar" style={{ width: `${share * 100}%` }} />
      <meter class="sr-only" aria-label={label} value={value} max={max} />
    </span>
  )
}

interface TabsProps {
  label: string
  current: string
  tabs: readonly ({ id: string; label: ComponentChildren; href: string } | false)[]
}

/**
 * Renders a row of tabs that link to the views of one console screen. Elements of `tabs` that are `false` are skipped.
 */
export function Tabs({ label, current, tabs }: TabsProps): VNode {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map(
        (tab) =>
          tab && (
            <a key={tab.id} href={tab.href} aria-current={tab.id === current ? 'page' : undefined}>
              {tab.label}
            </a>
          ),
      )}
    </nav>
  )
}
