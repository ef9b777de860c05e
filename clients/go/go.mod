module punctual

go 1.19
