CREATE EXTENSION postgis;

CREATE TABLE fences (id text COLLATE "C" PRIMARY KEY, geom geometry NOT NULL);
CREATE INDEX ON fences USING gist (geom);

-- With free space on each page and no index of the positions, an update writes no index entry.
CREATE TABLE vehicles (
    id text COLLATE "C" PRIMARY KEY,
    geom geometry NOT NULL,
    recorded_at timestamptz NOT NULL,
    value jsonb NOT NULL,
    visits text[] NOT NULL DEFAULT '{}'
) WITH (fillfactor = 50);

CREATE TABLE history (
    vehicle text COLLATE "C",
    recorded_at timestamptz,
    geom geometry NOT NULL,
    speed real,
    heading real,
    accuracy real,
    PRIMARY KEY (vehicle, recorded_at)
);

CREATE TABLE events (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    kind text NOT NULL,
    vehicle text NOT NULL,
    fence text NOT NULL,
    geom geometry NOT NULL,
    recorded_at timestamptz NOT NULL
);

CREATE FUNCTION report(device text, x float8, y float8, time_s float8, patch jsonb) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    place geometry := ST_MakePoint(x, y);
    moment timestamptz := to_timestamp(time_s);
    was_in text[];
    is_in text[];
BEGIN
    UPDATE vehicles SET geom = place, recorded_at = moment, value = value || patch
        WHERE id = device AND recorded_at <= moment RETURNING visits INTO was_in;
    IF NOT FOUND THEN
        INSERT INTO vehicles VALUES (device, place, moment, patch)
            ON CONFLICT DO NOTHING RETURNING visits INTO was_in;
    END IF;
    INSERT INTO history
        VALUES (device, moment, place, (patch -> 'speed')::real, (patch -> 'heading')::real, (patch -> 'accuracy')::real)
        ON CONFLICT DO NOTHING;
    -- A late report is only added to the history.
    IF was_in IS NULL THEN
        RETURN;
    END IF;
    is_in := ARRAY(SELECT id FROM fences WHERE ST_Intersects(geom, place));
    IF NOT (is_in @> was_in AND was_in @> is_in) THEN
        UPDATE vehicles SET visits = is_in WHERE id = device;
        INSERT INTO events (kind, vehicle, fence, geom, recorded_at)
            SELECT 'exit', device, it, place, moment FROM unnest(was_in) it WHERE it <> ALL (is_in)
            UNION ALL
            SELECT 'enter', device, it, place, moment FROM unnest(is_in) it WHERE it <> ALL (was_in);
    END IF;
END
$$;
