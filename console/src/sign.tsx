// Signs, drawn on 16 by 16.
const SIGNS = {
    overview: "M1.5 8.5h3l2-5 3 9 2-4h3",
    topics: "M2 4h12M2 8h12M2 12h7",
    groups: "M2 3h4v4H2zM10 9h4v4h-4zM6 5h3a3 3 0 0 1 3 3v1",
    messages: "M2 3.5h12v9H2zM2 4l6 5 6-5",
    dead: "M2 3.5h12v9H2zM6 6l4 4M10 6l-4 4",
    brokers: "M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.8h.01M4.5 11.2h.01",
    access: "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2",
    changes: "M8 4.5V8l2.5 1.5M2.5 8A5.5 5.5 0 1 0 4 4.2M2 2.5v2.8h2.8",
    more: "M3 8h.01M8 8h.01M13 8h.01",
    find: "M7 12A5 5 0 1 0 7 2a5 5 0 0 0 0 10zM10.7 10.7 14 14",
    theme: "M8 2a6 6 0 1 0 0 12zM8 2a6 6 0 0 1 0 12",
    bad: "M5.2 1.8h5.6l3.4 3.4v5.6l-3.4 3.4H5.2l-3.4-3.4V5.2zM8 4.8v3.7M8 11.1h.01",
    warn: "M8 2 1.5 13.5h13zM8 6.5v3.2M8 11.6h.01",
    good: "M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12zM5.3 8.2l2 2 3.4-4",
    copy: "M5.5 5.5h8v8h-8zM10.5 5.5v-3h-8v8h3",
    next: "M6 3.5 10.5 8 6 12.5",
    plus: "M8 3v10M3 8h10",
    send: "M14 2 7 9M14 2l-4.5 12L7 9 2 6.5z",
    close: "M4 4l8 8M12 4l-8 8",
    wings: "M1 9.5C3.5 4.5 6.5 5 8 8.5 9.5 5 12.5 4.5 15 9.5",
};

export type SignName = keyof typeof SIGNS;

export const Sign = ({ name, colour = "" }: { name: SignName; colour?: string }) => (
    <svg class={`icon ${colour}`} viewBox="0 0 16 16" aria-hidden="true">
        <path d={SIGNS[name]} />
    </svg>
);
