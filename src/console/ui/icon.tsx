import type { VNode } from 'preact'

/** The SVG path of each icon's outline, drawn on a 24 by 24 grid. */
const PATHS = {
  overview: 'M3 12h4l3-8 4 16 3-8h4',
  cluster: 'M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01',
  clients: 'M7 7h10v10H7zM10 3v4M14 3v4M10 17v4M14 17v4M3 10h4M3 14h4M17 10h4M17 14h4',
  queues: 'M3 6v12M7 6v12M11 6v12M15 12h6M18 9l3 3-3 3',
  groups: 'M3 12h18M9 12l5-7h7M9 12l5 7h7',
  topics: 'M10 4 8 20M16 4l-2 16M4 9h16M4 15h16',
  streams: 'M3 12a9 9 0 1 0 3-6.7L3 8M3 3v5h5M12 7v5l3 2',
  rules: 'M3 5h18l-7 8v6l-4 2v-8z',
  tenants: 'M5 21V4h10v17M15 10h4v11M3 21h18M9 8h2M9 12h2M9 16h2',
  users: 'M8 8a4 4 0 1 0 8 0 4 4 0 1 0-8 0M4 21a8 6 0 0 1 16 0',
  connectors: 'M9 3v5M15 3v5M6 8h12v3a6 6 0 0 1-12 0zM12 17v4',
  events: 'M9 6h11M9 12h11M9 18h11M4 6h.5M4 12h.5M4 18h.5',
  backup: 'M3 4h18v5H3zM5 9v11h14V9M10 13h4',
  check: 'm5 13 4 4L19 7',
  ok: 'M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0M8 12l3 3 5-6',
  info: 'M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0M12 11v5M12 8h.01',
  warn: 'M12 3 2 20h20zM12 10v4M12 17h.01',
  bad: 'M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0M9 9l6 6M15 9l-6 6',
  ban: 'M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0M6 6l12 12',
  close: 'M6 6l12 12M18 6 6 18',
  plus: 'M12 5v14M5 12h14',
  minus: 'M5 12h14',
  link: 'M10 14a4 4 0 0 0 6 0l4-4a4 4 0 0 0-6-6l-1 1M14 10a4 4 0 0 0-6 0l-4 4a4 4 0 0 0 6 6l1-1',
  globe: 'M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0M3 12h18M12 3c-5 5-5 13 0 18M12 3c5 5 5 13 0 18',
  expand: 'M14 4h6v6M20 4l-6 6M10 20H4v-6M4 20l6-6',
  shrink: 'M20 10h-6V4M14 10l6-6M4 14h6v6M10 14l-6 6',
  trash: 'M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13',
  edit: 'M4 20h4L20 8l-4-4L4 16zM13 7l4 4',
  search: 'M4 11a7 7 0 1 0 14 0 7 7 0 1 0-14 0M16 16l5 5',
  refresh: 'M20 12a8 8 0 1 1-3-6.2L20 9M20 4v5h-5',
  play: 'M7 4v16l13-8z',
  pause: 'M8 5v14M16 5v14',
  send: 'M21 3 3 10l7 4 4 7zM21 3 10 14',
  download: 'M12 4v11M7 11l5 5 5-5M4 20h16',
  copy: 'M9 9h11v11H9zM5 15H4V4h11v1',
  key: 'M3 16a5 5 0 1 0 10 0 5 5 0 1 0-10 0M12 12l8-8M17 7l3 3',
  left: 'm15 6-6 6 6 6',
  right: 'm9 6 6 6-6 6',
  up: 'm6 15 6-6 6 6',
  down: 'm6 9 6 6 6-6',
  menu: 'M4 6h16M4 12h16M4 18h16',
  theme: 'M3 12a9 9 0 1 0 18 0 9 9 0 1 0-18 0M12 3v18M12 9l5-4M12 15l8-6M13 20l8-6',
  book: 'M5 19V5a2 2 0 0 1 2-2h12v18H7a2 2 0 0 1 0-4h12',
  exit: 'M10 4H4v16h6M10 12h11M17 8l4 4-4 4',
}

export type IconName = keyof typeof PATHS

/** A decorative icon. The text next to it, or its button's label, carries the meaning. */
export function Icon({ name }: { name: IconName }): VNode {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  )
}
