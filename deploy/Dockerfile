# An image with only the binary and its licenses. "make image" builds it from the dist directory.
FROM scratch
ARG TARGETARCH
LABEL org.opencontainers.image.source=https://github.com/holdfast-registry/holdfast
COPY holdfast-linux-${TARGETARCH} /usr/local/bin/holdfast
COPY holdfast_linux_${TARGETARCH}.licenses.txt /usr/share/doc/holdfast/licenses.txt
# A volume mounted here inherits this ownership.
COPY --chown=65532:65532 data /data
COPY --chown=65532:65532 data /values
USER 65532:65532
VOLUME /data
EXPOSE 7400 8400
# Checks liveness, not readiness, because some supervisors restart unhealthy containers.
HEALTHCHECK --start-period=10m CMD ["/usr/local/bin/holdfast", "health"]
ENTRYPOINT ["/usr/local/bin/holdfast"]
CMD ["serve"]
