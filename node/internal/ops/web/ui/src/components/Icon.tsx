const circle = "M8 1.75a6.25 6.25 0 1 0 0 12.5a6.25 6.25 0 0 0 0-12.5Z";

const paths = {
  good: `${circle}M5.3 8.2l1.9 1.9 3.5-3.9`,
  warn: "M8 2 14.5 13.5h-13ZM8 6.5v3M8 11.5v.1",
  bad: "M5.4 1.75h5.2l3.65 3.65v5.2l-3.65 3.65H5.4L1.75 10.6V5.4ZM6 6l4 4M10 6l-4 4",
  info: `${circle}M8 7.5V11M8 5.2v.1`,
  neutral: `${circle}M5.5 8h5`,
  overview: "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
  nodes: "M2 2.5h12v4.5H2ZM2 9h12v4.5H2ZM4.5 4.75h.1M4.5 11.25h.1",
  requests: "M2 3.5h7M5 8h9M8 12.5h4",
  keys: "M5 8a3 3 0 1 0 0 6a3 3 0 0 0 0-6ZM7.2 8.8 13.5 2.5M11.5 4.5l2 2",
  backups: "M1.75 2.5h12.5v3H1.75ZM3 5.5v8h10v-8M6.5 8.5h3",
  lock: "M3.5 7h9v7h-9ZM5.5 7V4.5a2.5 2.5 0 0 1 5 0V7",
  theme: "M13.5 9.5A6 6 0 1 1 6.5 2.5a5 5 0 0 0 7 7Z",
  right: "M6 4l4 4-4 4",
  up: "M4 10l4-4 4 4",
  down: "M4 6l4 4 4-4",
};

export type IconName = keyof typeof paths;

/** A decorative icon. The text beside it carries the meaning. */
export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={paths[name]} />
    </svg>
  );
}
